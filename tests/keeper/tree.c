// A tree of idle processes that ignore TERM: `tree COUNT THREADS ORPHANS FIFO`. Each has THREADS threads; if ORPHANS is
// 1, their parent exits at once. All hold the FIFO open until they die. Prints a line once all have started.
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void *rest(void *none) {
    for (;;) pause();
    return none;
}

int main(int argc, char **argv) {
    if (argc != 5) return 64;
    int count = atoi(argv[1]), threads = atoi(argv[2]), orphans = atoi(argv[3]);
    int told[2];
    signal(SIGTERM, SIG_IGN);
    if (open(argv[4], O_WRONLY) < 0 || pipe(told) < 0) return 71;
    pid_t between = orphans ? fork() : 0;
    for (int at = 0; between == 0 && at < count; at++) {
        pid_t child = fork();
        if (child < 0) return 71;
        if (child > 0) continue;
        pthread_attr_t small;
        pthread_attr_init(&small);
        pthread_attr_setstacksize(&small, 65536);
        for (int more = 1; more < threads; more++) {
            pthread_t thread;
            if (pthread_create(&thread, &small, rest, NULL) != 0) return 71;
        }
        if (write(told[1], "x", 1) != 1) return 71;
        rest(NULL);
    }
    if (orphans && between == 0) _exit(0);
    char one;
    for (int at = 0; at < count; at++)
        if (read(told[0], &one, 1) != 1) return 71;
    puts("ready");
    fflush(stdout);
    rest(NULL);
}
