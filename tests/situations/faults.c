/* A preloaded library that shifts the wall clock and delays syncs, as the changing file $HOST_FAULTS_FILE says. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

struct faults {
    int64_t shift_seconds;
    int32_t slow_process;
    int32_t sync_microseconds;
};

static int (*real_clock)(clockid_t, struct timespec *);
static const volatile struct faults *faults;

__attribute__((constructor)) static void load(void) {
    int file = open(getenv("HOST_FAULTS_FILE"), O_RDONLY);
    faults = mmap(NULL, sizeof *faults, PROT_READ, MAP_SHARED, file, 0);
    if (faults == MAP_FAILED) abort();
    close(file);
    real_clock = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    /* An allocator may read the clock before or during load(). */
    if (!real_clock) return syscall(SYS_clock_gettime, clock, time);
    int result = real_clock(clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        time->tv_sec += faults->shift_seconds;
    return result;
}

static int sync_file(long call, int file) {
    if (faults && faults->slow_process == getpid()) usleep(faults->sync_microseconds);
    return syscall(call, file);
}

int fsync(int file) { return sync_file(SYS_fsync, file); }

int fdatasync(int file) { return sync_file(SYS_fdatasync, file); }
