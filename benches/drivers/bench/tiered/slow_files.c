// Preloaded into a broker, this delays each open() of an object of the directory store. Both brokers open an object once for each
// request that they would send to S3, except for the parts of a multipart upload.
//
// SLOW_ROOT is the store, SLOW_US the delay, and the file SLOW_COUNT grows by one byte for each delayed call.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static const char *root;
static useconds_t delay_us;
static int count_file = -1;

__attribute__((constructor)) static void configure(void) {
    root = getenv("SLOW_ROOT");
    delay_us = atoi(getenv("SLOW_US"));
    count_file = syscall(SYS_openat, AT_FDCWD, getenv("SLOW_COUNT"), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
}

static int is_object(const char *path) {
    if (!root || strncmp(path, root, strlen(root)) != 0) return 0;
    const char *name = strrchr(path, '/');
    return strstr(name, ".log") || strstr(name, ".indexes") || strstr(name, ".rsm-manifest");
}

int open64(const char *path, int flags, ...) {
    mode_t mode = 0;
    if ((flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE) {
        va_list rest;
        va_start(rest, flags);
        mode = va_arg(rest, mode_t);
        va_end(rest);
    }
    if (is_object(path) && write(count_file, ".", 1) == 1) usleep(delay_us);
    return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

int open(const char *path, int flags, ...) __attribute__((alias("open64")));
