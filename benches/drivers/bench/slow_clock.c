// Preloaded into a broker with the epoll driver, this slows its monotonic clock and its timers, as valgrind slows its code.
#define _GNU_SOURCE
#include <stdint.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL
#define SLOWDOWN 4096
// The clock is a day ahead. Otherwise the deadline of a futex, which is not translated, would be in the kernel's past.
#define AHEAD (86400 * SECOND)

static int64_t start;

static int64_t to_nanoseconds(struct timespec time) { return time.tv_sec * SECOND + time.tv_nsec; }

static struct timespec to_timespec(uint64_t time) { return (struct timespec){time / SECOND, time % SECOND}; }

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_MONOTONIC) {
        int64_t real = to_nanoseconds(*time);
        // The first call comes before the second thread.
        if (start == 0) start = real;
        *time = to_timespec(AHEAD + start + (real - start) / SLOWDOWN);
    }
    return result;
}

// The broker sets only absolute deadlines.
int timerfd_settime(int timer, int flags, const struct itimerspec *wanted, struct itimerspec *old) {
    int64_t slow = to_nanoseconds(wanted->it_value) - AHEAD;
    struct itimerspec real = {.it_value = to_timespec(start + (slow - start) * SLOWDOWN)};
    return syscall(SYS_timerfd_settime, timer, flags, &real, old);
}
