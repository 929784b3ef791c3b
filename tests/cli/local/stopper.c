/* usage: stopper N PROGRAM [ARG]...
 *
 * Becomes PROGRAM, and has it stopped just after its N-th successful flock. Only the timing is artificial: the lock and
 * the stop are real. It uses ptrace because a static program ignores LD_PRELOAD. */
#define _GNU_SOURCE
#include <signal.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

static void trace(pid_t program, int locks) {
    int status;
    for (pid_t thread, locking = 0; (thread = waitpid(-1, &status, __WALL)) > 0;) {
        struct __ptrace_syscall_info call = {0};
        ptrace(PTRACE_GET_SYSCALL_INFO, thread, sizeof call, &call);
        if (call.op == PTRACE_SYSCALL_INFO_ENTRY && call.entry.nr == SYS_flock && !(call.entry.args[1] & LOCK_UN)) {
            locking = thread;
        } else if (call.op == PTRACE_SYSCALL_INFO_EXIT && thread == locking) {
            locking = 0;
            if (!call.exit.is_error && --locks == 0) {
                /* Delivered when we exit, which detaches us. */
                tgkill(program, thread, SIGSTOP);
                return;
            }
        }
        int is_signal = call.op == PTRACE_SYSCALL_INFO_NONE && status >> 16 == 0;
        ptrace(PTRACE_SYSCALL, thread, 0L, is_signal ? WSTOPSIG(status) : 0L);
    }
}

int main(int argc, char **argv) {
    pid_t program = getpid();
    int attached[2];
    char byte;
    if (argc < 3 || pipe(attached)) return 1;
    prctl(PR_SET_PTRACER, PR_SET_PTRACER_ANY);
    /* Fork twice, so that the tracer is not the program's child. */
    if (fork() == 0) {
        long options = PTRACE_O_TRACESYSGOOD | PTRACE_O_TRACECLONE | PTRACE_O_TRACEEXEC;
        if (fork() == 0 && ptrace(PTRACE_SEIZE, program, 0L, options) == 0 && write(attached[1], "", 1) == 1) {
            trace(program, atoi(argv[1]));
        }
        return 0;
    }
    close(attached[1]);
    if (wait(NULL) < 0 || read(attached[0], &byte, 1) != 1) return 1;
    close(attached[0]);
    return execv(argv[2], argv + 2);
}
