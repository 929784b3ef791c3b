// The least that a program of rlock's shape costs: a wrapper that takes the lock, a keeper, and a command that waits
// just before exec. No lease, no signals, no errors beyond an exit code.
//
//   floor - FILE COMMAND...        flock(2) on FILE
//   floor SOCKET KEY COMMAND...    pops the one element of the Redis list KEY, and pushes it back

#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

static long must(long result) {
    if (result < 0) _exit(1);
    return result;
}

static void request(int server, const char *verb, const char *key) {
    char line[256];
    must(write(server, line, snprintf(line, sizeof line, "%s %.200s 0\r\n", verb, key)));
}

// Waits for a reply or for a pipe's byte.
static void receive(int from) {
    char bytes[256];
    if (read(from, bytes, sizeof bytes) < 1 || bytes[0] == '-') _exit(1);
}

static int failed(pid_t child) {
    int status;
    must(waitpid(child, &status, 0));
    return status != 0;
}

static int keep(char **command, int start, int ended) {
    must(prctl(PR_SET_CHILD_SUBREAPER, 1));
    pid_t child = must(fork());
    if (child == 0) {
        must(prctl(PR_SET_PDEATHSIG, SIGKILL));
        receive(start);
        must(execvp(command[0], command));
    }
    must(setsid());
    int code = failed(child);
    must(write(ended, "", 1));
    return code;
}

int main(int count, char **words) {
    if (count < 4) return 64;
    int start[2], ended[2], lock, is_local = strcmp(words[1], "-") == 0;
    must(pipe2(start, O_CLOEXEC));
    must(pipe2(ended, O_CLOEXEC));
    pid_t keeper = must(fork());
    if (keeper == 0) {
        close(start[1]);
        _exit(keep(words + 3, start[0], ended[1]));
    }
    close(ended[1]);

    if (is_local) {
        lock = must(open(words[2], O_RDONLY | O_CREAT, 0600));
        must(flock(lock, LOCK_EX));
    } else {
        struct sockaddr_un address = {.sun_family = AF_UNIX};
        strncpy(address.sun_path, words[1], sizeof address.sun_path - 1);
        lock = must(socket(AF_UNIX, SOCK_STREAM, 0));
        must(connect(lock, (struct sockaddr *)&address, sizeof address));
        request(lock, "BLPOP", words[2]);
        receive(lock);
    }
    must(write(start[1], "", 1));
    receive(ended[0]);
    if (!is_local) {
        request(lock, "RPUSH", words[2]);
        receive(lock);
    }
    close(lock);
    return failed(keeper);
}
