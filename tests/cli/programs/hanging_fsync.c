// Preloaded into a node, makes its fsyncs wait for as long as the file that HANG_FILE names exists, and
// appends the path of each to the file that FSYNC_LOG names.
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static void log_path(int file, const char *fsync_log) {
    char link[64];
    char path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t len = readlink(link, path, sizeof path - 1);
    if (len < 0) abort();
    path[len] = '\n';
    int log = open(fsync_log, O_WRONLY | O_CREAT | O_APPEND, 0600);
    if (write(log, path, len + 1) != len + 1) abort();
    close(log);
}

static int after_hang(long call, int file) {
    const char *hang_file = getenv("HANG_FILE");
    while (hang_file && access(hang_file, F_OK) == 0) usleep(10000);
    const char *fsync_log = getenv("FSYNC_LOG");
    if (fsync_log) log_path(file, fsync_log);
    return syscall(call, file);
}

int fsync(int file) { return after_hang(SYS_fsync, file); }
int fdatasync(int file) { return after_hang(SYS_fdatasync, file); }
