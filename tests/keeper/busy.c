// A tree that ignores TERM and loads the processors: `busy COUNT BUSY FILE`. FILE has three 64-bit times in milliseconds:
// when BUSY of the COUNT processes begin to spin, when all give up, and the last at which any of them ran. The others
// wake every 100 ms from then on. Creates the file `ready` once all have started.
#include <fcntl.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { BEGIN, END, LAST };

static int64_t now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void work(volatile int64_t *times, int is_busy) {
    while (times[BEGIN] == 0) sleep(1);
    int64_t early = times[BEGIN] - now_ms();
    if (early > 0) usleep(early * 1000);
    for (int64_t now = now_ms(); now < times[END]; now = now_ms()) {
        if (now > times[LAST]) times[LAST] = now;
        if (!is_busy) usleep(100000);
    }
    _exit(0);
}

int main(int argc, char **argv) {
    if (argc != 4) return 64;
    int count = atoi(argv[1]), busy = atoi(argv[2]);
    int64_t *times = mmap(NULL, 3 * sizeof *times, PROT_READ | PROT_WRITE, MAP_SHARED, open(argv[3], O_RDWR), 0);
    if (times == MAP_FAILED) return 71;
    signal(SIGTERM, SIG_IGN);
    for (int at = 0; at < count; at++) {
        pid_t child = fork();
        if (child < 0) return 71;
        if (child == 0) work(times, at % (count / busy) == 0);
    }
    if (creat("ready", 0600) < 0) return 71;
    work(times, 0);
}
