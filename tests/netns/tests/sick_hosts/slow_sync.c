// Preloaded into a lab's daemons: delays the syncs of Raft's files while the file SWITCH exists.
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int delayed(long call, int fd) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (!access(SWITCH, F_OK) && readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/raft."))
        sleep(2);
    return syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }
int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }
