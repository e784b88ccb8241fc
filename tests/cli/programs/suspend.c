// Preloaded into a process, moves the clocks that run during a suspend an hour ahead once the file that
// SUSPEND_FILE names exists.
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    int runs_on = clock == CLOCK_REALTIME || clock == CLOCK_BOOTTIME;
    if (runs_on && access(getenv("SUSPEND_FILE"), F_OK) == 0) time->tv_sec += 3600;
    return result;
}
