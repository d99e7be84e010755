// Preloaded into an agent: it reads the file MEMINFO in place of /proc/meminfo. A mount namespace
// would hide the agent's mounts from containerd.
#include <fcntl.h>
#include <string.h>

int open64(const char *path, int flags, mode_t mode) {
    return openat(AT_FDCWD, strcmp(path, "/proc/meminfo") ? path : MEMINFO, flags, mode);
}
