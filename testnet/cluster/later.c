/* Preloaded into a hub, moves its calendar clock ahead by CRESSET_LATER_S seconds. With libfaketime, the hub hangs before its
 * first line. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    long result = syscall(SYS_clock_gettime, clock, time);
    const char *seconds = getenv("CRESSET_LATER_S");
    if (result == 0 && clock == CLOCK_REALTIME && seconds != NULL) {
        time->tv_sec += atol(seconds);
    }
    return (int)result;
}
