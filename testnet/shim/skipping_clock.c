/*
 * A test clock for LD_PRELOAD that can skip time on every clock, so that timers fire without a wait.
 *
 * SHIFTED_CLOCK        file with a `struct offsets`, in native byte order
 * SHIFTED_CLOCK_ERROR  optional file with 8 more bytes: the seconds by which this machine's wall clock is ahead of the others
 *
 * After the test has raised `skipped_ns`, it sends SIGURG to the process. That wakes the threads whose timeout has now passed.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL
/* A thread that finds no free slot waits in real time. */
#define WAITERS_MAX 1024
/* Keeps sums of nanoseconds within 64 bits. */
#define SECONDS_MAX 4000000000LL

/* Declares `real`, the C library's function of this name. */
#define REAL(name)                 \
    static __typeof__(name) *real; \
    if (!real) real = (__typeof__(name) *)dlsym(RTLD_NEXT, #name)

struct offsets {
    int64_t wall_s;     /* added to the wall clock only */
    int64_t skipped_ns; /* added to the wall clock and the monotonic clock */
};

struct waiter {
    _Atomic pid_t thread; /* 0 if the slot is free */
    _Atomic int64_t deadline;
};

static const struct offsets unshifted;
static const volatile struct offsets *offsets = &unshifted;
static const volatile int64_t *error_s = &unshifted.wall_s;
static struct waiter waiters[WAITERS_MAX];

static int64_t to_ns(const struct timespec *time) {
    return (time->tv_sec < SECONDS_MAX ? time->tv_sec : SECONDS_MAX) * SECOND + time->tv_nsec;
}

static struct timespec from_ns(int64_t ns) {
    if (ns < 0) ns = 0;
    return (struct timespec){.tv_sec = ns / SECOND, .tv_nsec = ns % SECOND};
}

static int64_t offset_of(clockid_t clock) {
    switch (clock) {
    case CLOCK_REALTIME:
    case CLOCK_REALTIME_COARSE:
        return (offsets->wall_s + *error_s) * SECOND + offsets->skipped_ns;
    case CLOCK_MONOTONIC:
    case CLOCK_MONOTONIC_COARSE:
    case CLOCK_BOOTTIME:
        return offsets->skipped_ns;
    default:
        return 0;
    }
}

int clock_gettime(clockid_t clock, struct timespec *at) {
    REAL(clock_gettime);
    int result = real(clock, at);
    if (!result) *at = from_ns(to_ns(at) + offset_of(clock));
    return result;
}

static int64_t now(clockid_t clock) {
    struct timespec at;
    clock_gettime(clock, &at);
    return to_ns(&at);
}

int gettimeofday(struct timeval *restrict at, void *restrict zone) {
    (void)zone;
    int64_t ns = now(CLOCK_REALTIME);
    *at = (struct timeval){.tv_sec = ns / SECOND, .tv_usec = ns % SECOND / 1000};
    return 0;
}

time_t time(time_t *at) {
    time_t seconds = now(CLOCK_REALTIME) / SECOND;
    if (at) *at = seconds;
    return seconds;
}

static struct waiter *begin_wait(int64_t timeout_ns) {
    pid_t thread = gettid();
    for (struct waiter *waiter = waiters; waiter < waiters + WAITERS_MAX; waiter++) {
        pid_t none = 0;
        if (atomic_compare_exchange_strong(&waiter->thread, &none, thread)) {
            waiter->deadline = now(CLOCK_MONOTONIC) + timeout_ns;
            return waiter;
        }
    }
    return NULL;
}

static void end_wait(struct waiter *waiter) {
    if (waiter) waiter->thread = 0;
}

/* The signal makes a wait fail with EINTR, and its caller then reads the clock again. */
static void wake_due_threads(int number, siginfo_t *signal, void *context) {
    (void)context;
    if (signal->si_code == SI_TKILL) return;

    int saved_errno = errno;
    int64_t time = now(CLOCK_MONOTONIC);
    for (struct waiter *waiter = waiters; waiter < waiters + WAITERS_MAX; waiter++) {
        pid_t thread = waiter->thread;
        if (thread && waiter->deadline <= time) tgkill(getpid(), thread, number);
    }
    errno = saved_errno;
}

/* Tokio's timers. */
int epoll_wait(int poll, struct epoll_event *events, int capacity, int timeout_ms) {
    REAL(epoll_wait);
    struct waiter *waiter = timeout_ms > 0 ? begin_wait(timeout_ms * (SECOND / 1000)) : NULL;
    int result = real(poll, events, capacity, timeout_ms);
    end_wait(waiter);
    return result;
}

/* Rust's locks, channels and condition variables call futex(2) through this function. */
long syscall(long number, ...) {
    REAL(syscall);
    long argument[6];
    va_list list;
    va_start(list, number);
    for (int n = 0; n < 6; n++) argument[n] = va_arg(list, long);
    va_end(list);

    const struct timespec *timeout = number == SYS_futex ? (const struct timespec *)argument[3] : NULL;
    int operation = (int)argument[1] & FUTEX_CMD_MASK;
    struct waiter *waiter = NULL;
    struct timespec real_deadline;
    if (timeout && operation == FUTEX_WAIT) {
        waiter = begin_wait(to_ns(timeout));
    } else if (timeout && operation == FUTEX_WAIT_BITSET) {
        clockid_t clock = argument[1] & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC;
        waiter = begin_wait(to_ns(timeout) - now(clock));
        real_deadline = from_ns(to_ns(timeout) - offset_of(clock));
        argument[3] = (long)&real_deadline;
    }

    long result = real(number, argument[0], argument[1], argument[2], argument[3], argument[4], argument[5]);
    end_wait(waiter);
    return result;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *rest) {
    REAL(clock_nanosleep);
    (void)rest;
    int64_t deadline = to_ns(time) + (flags & TIMER_ABSTIME ? 0 : now(clock));
    for (int64_t left; (left = deadline - now(clock)) > 0;) {
        struct timespec pause = from_ns(left);
        struct waiter *waiter = begin_wait(left);
        real(CLOCK_MONOTONIC, 0, &pause, NULL);
        end_wait(waiter);
    }
    return 0;
}

int nanosleep(const struct timespec *time, struct timespec *rest) {
    return clock_nanosleep(CLOCK_MONOTONIC, 0, time, rest);
}

/* RocksDB and jemalloc wait in real time. Deadlines on the monotonic clock are far smaller than any date. */
int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict until) {
    return pthread_cond_clockwait(condition, mutex, until->tv_sec > SECOND ? CLOCK_REALTIME : CLOCK_MONOTONIC, until);
}

int pthread_cond_clockwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex, clockid_t clock,
                           const struct timespec *restrict until) {
    REAL(pthread_cond_clockwait);
    struct timespec real_deadline = from_ns(to_ns(until) - offset_of(clock));
    return real(condition, mutex, clock, &real_deadline);
}

/* Maps the file that an environment variable names. Returns NULL if there is none. */
static void *map_file(const char *variable, size_t length) {
    const char *path = getenv(variable);
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return NULL;
    void *page = mmap(NULL, length, PROT_READ, MAP_SHARED, file, 0);
    close(file);
    return page == MAP_FAILED ? NULL : page;
}

__attribute__((constructor)) static void begin(void) {
    void *shared = map_file("SHIFTED_CLOCK", sizeof *offsets);
    if (!shared) return;
    offsets = shared;

    void *own = map_file("SHIFTED_CLOCK_ERROR", sizeof *error_s);
    if (own) error_s = own;

    /* The handler reads the clock, and must not be the first to do so: dlsym is not safe in a handler. */
    now(CLOCK_MONOTONIC);
    struct sigaction action = {.sa_sigaction = wake_due_threads, .sa_flags = SA_SIGINFO | SA_RESTART};
    sigaction(SIGURG, &action, NULL);
}
