# usage: perl pause.pl SYS_PTRACE PID COUNT PATTERN
#
# Pauses a process just before its COUNT-th system call from now, counted over all its threads. Only calls whose line in
# /proc/TID/syscall starts with PATTERN count. Prints `ready`, then `paused`. The process resumes when this one is killed.
use strict;
my ($ptrace, $pid, $count, $pattern) = @ARGV;
my ($SEIZE, $INTERRUPT, $SYSCALL, $SYSGOOD, $TRACECLONE, $WALL) = (0x4206, 0x4207, 24, 1, 8, 0x40000000);
my %is_in_call;
$| = 1;

for my $thread (map { /(\d+)$/ } glob "/proc/$pid/task/*") {
    syscall($ptrace, $SEIZE, $thread + 0, 0, $SYSGOOD | $TRACECLONE) == 0 or die "$thread: $!";
    syscall($ptrace, $INTERRUPT, $thread + 0, 0, 0);
}
print "ready\n";
while ((my $thread = waitpid(-1, $WALL)) > 0) {
    # 0x85 is a system call's entry or exit; smaller values are signals, which are passed on.
    my $stop = ${^CHILD_ERROR_NATIVE} >> 8;
    if ($stop == 0x85 && ($is_in_call{$thread} ^= 1) && open my $file, '<', "/proc/$thread/syscall") {
        if (<$file> =~ /^($pattern)/ && --$count == 0) {
            # The other threads stop at their next call.
            print "paused\n";
            sleep;
        }
    }
    syscall($ptrace, $SYSCALL, $thread, 0, $stop < 0x80 ? $stop : 0);
}
