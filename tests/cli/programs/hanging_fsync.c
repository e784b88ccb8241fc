// Preloaded into a node, makes its fsyncs wait for as long as the file that HANG_FILE names exists.
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int after_hang(long call, int file) {
    const char *hang_file = getenv("HANG_FILE");
    while (hang_file && access(hang_file, F_OK) == 0) usleep(10000);
    return syscall(call, file);
}

int fsync(int file) { return after_hang(SYS_fsync, file); }
int fdatasync(int file) { return after_hang(SYS_fdatasync, file); }
