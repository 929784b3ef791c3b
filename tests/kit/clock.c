/* Preloaded into a process, shifts its wall clock by the 64-bit count of nanoseconds in the file RLOCK_TEST_CLOCK.
   The dates of files shift with it, so that each file keeps its real age. A second count shifts CLOCK_BOOTTIME.
   If RLOCK_TEST_SLOW_FROM is set, CLOCK_BOOTTIME and its timers run SLOWER times slower from that nanosecond on.
   RLOCK_TEST_HOST replaces the name of the host. Name lookups hang while the file RLOCK_TEST_NO_RESOLVER exists.
   (libfaketime does not start under jemalloc, which reads the clock before initialisation is complete.) */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <sys/utsname.h>
#include <time.h>
#include <unistd.h>

#define SLOWER 50

static const volatile long long *moved;
static long long slow_from;

static long long to_ns(struct timespec time) {
    return time.tv_sec * 1000000000LL + time.tv_nsec;
}

static struct timespec from_ns(long long ns) {
    return (struct timespec){.tv_sec = ns / 1000000000LL, .tv_nsec = ns % 1000000000LL};
}

static struct timespec shifted(struct timespec real) {
    return moved ? from_ns(to_ns(real) + *moved) : real;
}

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("RLOCK_TEST_CLOCK");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *at = file < 0 ? MAP_FAILED : mmap(NULL, sizeof *moved, PROT_READ, MAP_SHARED, file, 0);
    if (at == MAP_FAILED) {
        abort();
    }
    close(file);
    moved = at;
    const char *from = getenv("RLOCK_TEST_SLOW_FROM");
    slow_from = from ? atoll(from) : 0;
}

int clock_gettime(clockid_t id, struct timespec *now) {
    int done = (int)syscall(SYS_clock_gettime, id, now);
    if (done == 0 && (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE)) {
        *now = shifted(*now);
    }
    if (done == 0 && moved && id == CLOCK_BOOTTIME) {
        *now = from_ns(to_ns(*now) + moved[1]);
    }
    if (done == 0 && slow_from && id == CLOCK_BOOTTIME) {
        *now = from_ns(slow_from + (to_ns(*now) - slow_from) / SLOWER);
    }
    return done;
}

/* rlock sets only absolute timers on CLOCK_BOOTTIME, and a zero disarms one. */
static struct itimerspec unshifted(struct itimerspec wanted) {
    if (moved && moved[1] && to_ns(wanted.it_value) != 0) {
        long long ns = to_ns(wanted.it_value) - moved[1];
        wanted.it_value = from_ns(ns > 0 ? ns : 1);
    }
    return wanted;
}

int timer_settime(timer_t timer, int flags, const struct itimerspec *restrict wanted, struct itimerspec *restrict old) {
    struct itimerspec real = unshifted(*wanted);
    __typeof__(timer_settime) *set = dlsym(RTLD_NEXT, "timer_settime");
    return set(timer, flags, &real, old);
}

int timerfd_settime(int timer, int flags, const struct itimerspec *wanted, struct itimerspec *old) {
    struct itimerspec real = unshifted(*wanted);
    /* A lease on the local store lasts ten years, and 50 times that would overflow. */
    if (slow_from && to_ns(wanted->it_value) > slow_from && to_ns(wanted->it_value) < LLONG_MAX / SLOWER) {
        real.it_value = from_ns(slow_from + (to_ns(wanted->it_value) - slow_from) * SLOWER);
    }
    return (int)syscall(SYS_timerfd_settime, timer, flags, &real, old);
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec at;
    (void)zone;
    if (clock_gettime(CLOCK_REALTIME, &at) != 0) {
        return -1;
    }
    now->tv_sec = at.tv_sec;
    now->tv_usec = at.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *out) {
    struct timespec at;
    clock_gettime(CLOCK_REALTIME, &at);
    if (out) {
        *out = at.tv_sec;
    }
    return at.tv_sec;
}

static int with_shifted_dates(long done, struct stat *found) {
    if (done == 0) {
        found->st_mtim = shifted(found->st_mtim);
        found->st_ctim = shifted(found->st_ctim);
    }
    return (int)done;
}

static void shift_timestamp(struct statx_timestamp *date) {
    struct timespec time = shifted((struct timespec){.tv_sec = date->tv_sec, .tv_nsec = date->tv_nsec});
    date->tv_sec = time.tv_sec;
    date->tv_nsec = time.tv_nsec;
}

/* These three are the calls from which rlock takes a file's dates. */
int fstat(int file, struct stat *found) {
    return with_shifted_dates(syscall(SYS_fstat, file, found), found);
}

int fstatat(int dir, const char *restrict path, struct stat *restrict found, int flags) {
    return with_shifted_dates(syscall(SYS_newfstatat, dir, path, found, flags), found);
}

int statx(int dir, const char *restrict path, int flags, unsigned mask, struct statx *restrict found) {
    int done = (int)syscall(SYS_statx, dir, path, flags, mask, found);
    if (done == 0) {
        shift_timestamp(&found->stx_mtime);
        shift_timestamp(&found->stx_ctime);
    }
    return done;
}

int futimens(int file, const struct timespec dates[2]) {
    struct timespec real[2] = {{.tv_nsec = UTIME_NOW}, {.tv_nsec = UTIME_NOW}};
    for (int at = 0; dates && at < 2; at++) {
        int is_date = dates[at].tv_nsec != UTIME_NOW && dates[at].tv_nsec != UTIME_OMIT;
        real[at] = is_date && moved ? from_ns(to_ns(dates[at]) - *moved) : dates[at];
    }
    return (int)syscall(SYS_utimensat, file, NULL, real, 0);
}

int gethostname(char *name, size_t size) {
    const char *chosen = getenv("RLOCK_TEST_HOST");
    struct utsname system;
    if (uname(&system) != 0) {
        return -1;
    }
    snprintf(name, size, "%s", chosen ? chosen : system.nodename);
    return 0;
}

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    const char *flag = getenv("RLOCK_TEST_NO_RESOLVER");
    while (flag && access(flag, F_OK) == 0) {
        sleep(1);
    }
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    return real(host, service, hints, found);
}
