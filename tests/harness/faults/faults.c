// Faults of the system that a member runs on, brought in with LD_PRELOAD: a disk that takes long to
// sync, a wall clock that jumps, a full disk, failed reads, a stop at one sync. The member is the
// program that is shipped. The monotonic clock stays as it is, because no operator can set it.
//
// The file that TENURE_FAULTS names holds the faults, in the order of struct faults. The test
// writes it at any time. It is mapped, so that reading it costs nothing.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <ucontext.h>
#include <unistd.h>

#define TEXT_BYTES 512

// The stages of a stop, in their order. The test sets one of those that wait.
enum { STOP_NONE, STOP_AWAITS_WRITE, STOP_AWAITS_PATH, STOP_COUNTS, STOP_REACHED };

struct faults {
    // Microseconds that each sync of a file takes longer.
    volatile int64_t sync_delay_us;
    // Milliseconds that the wall clock is ahead.
    volatile int64_t clock_offset_ms;
    // Limit of the free bytes that any disk reports, plus 1; 0 for none.
    volatile int64_t free_bytes_plus_1;
    // If not 0, every write to a file fails.
    volatile int64_t no_room;
    // Limit of the disk's operations in a second; 0 for none.
    volatile int64_t operations_per_second;
    // The process stops at a sync: see SyncStop in faults.go.
    _Atomic int64_t stop_stage;
    _Atomic int64_t stop_later;
    volatile int64_t stop_is_after;
    // Number of syncs that were held.
    _Atomic int64_t held;
    // Of the reads that fit failed_pattern, so many pass, and then so many fail.
    _Atomic int64_t passing_reads;
    _Atomic int64_t failing_reads;
    char stop_written[TEXT_BYTES];
    char stop_pattern[TEXT_BYTES];
    // The path at whose sync the process has stopped.
    char stopped_at[TEXT_BYTES];
    // Name of the thread whose syncs wait.
    char held_thread[TEXT_BYTES];
    // Pattern of the paths whose syncs do nothing.
    char skipped_pattern[TEXT_BYTES];
    char failed_pattern[TEXT_BYTES];
};

static struct faults none;
static struct faults *faults = &none;

__attribute__((constructor)) static void map_faults(void) {
    const char *path = getenv("TENURE_FAULTS");
    int file = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    if (file < 0)
        return;
    void *mapped = mmap(NULL, sizeof none, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED)
        faults = mapped;
    close(file);
}

// Calls the function that this one stands in for.
#define NEXT(name, ...) \
    static __typeof__(name) *next; \
    if (!next) \
        next = (__typeof__(name) *)dlsym(RTLD_NEXT, #name); \
    return next(__VA_ARGS__)

// Bytes of one operation of the disk, and those that no sync has paid for yet.
#define OPERATION_BYTES (256 << 10)
static _Atomic int64_t unsynced_bytes;

// Queues the operations of a sync behind those of earlier ones. Returns how long they take.
static int64_t queue_operations_us(void) {
    static _Atomic int64_t idle_at;
    int64_t rate = faults->operations_per_second;
    if (rate <= 0)
        return 0;
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    int64_t now = time.tv_sec * 1000000 + time.tv_nsec / 1000, before = idle_at, after;
    int64_t own = (1 + atomic_exchange(&unsynced_bytes, 0) / OPERATION_BYTES) * 1000000 / rate;
    do
        after = (before > now ? before : now) + own;
    while (!atomic_compare_exchange_weak(&idle_at, &before, after));
    return after - now;
}

static void delay_sync(void) {
    int64_t us = queue_operations_us();
    if (us < faults->sync_delay_us)
        us = faults->sync_delay_us;
    if (us > 0) {
        struct timespec delay = {us / 1000000, us % 1000000 * 1000};
        nanosleep(&delay, NULL);
    }
}

static void hold_sync(void) {
    char thread[16];
    if (!faults->held_thread[0] || prctl(PR_GET_NAME, thread) || strcmp(thread, faults->held_thread))
        return;
    faults->held++;
    while (!strcmp(thread, faults->held_thread))
        nanosleep(&(struct timespec){0, 1000000}, NULL);
}

// Tells whether the path of an open file fits a pattern, and puts it into path.
static int fits(int file, const char *pattern, char *path) {
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, TEXT_BYTES - 1);
    path[length < 0 ? 0 : length] = 0;
    return !fnmatch(pattern, path, FNM_EXTMATCH);
}

static void advance_stop(int64_t from) { atomic_compare_exchange_strong(&faults->stop_stage, &from, from + 1); }

// Counts a sync, and tells whether it is the one to stop at.
static int is_stop(int file, char *path) {
    if (faults->stop_stage < STOP_AWAITS_PATH)
        return 0;
    if (fits(file, faults->stop_pattern, path))
        advance_stop(STOP_AWAITS_PATH);
    return faults->stop_stage == STOP_COUNTS && faults->stop_later-- == 0;
}

static void stop(const char *path) {
    strcpy(faults->stopped_at, path);
    advance_stop(STOP_COUNTS);
    raise(SIGSTOP);
}

static int sync_with(int (*true_sync)(int), int file) {
    char path[TEXT_BYTES];
    hold_sync();
    delay_sync();
    if (faults->skipped_pattern[0] && fits(file, faults->skipped_pattern, path))
        return 0;
    int stops = is_stop(file, path);
    if (stops && !faults->stop_is_after)
        stop(path);
    int failed = true_sync(file);
    if (stops && faults->stop_is_after)
        stop(path);
    return failed;
}

static int true_fdatasync(int file) { NEXT(fdatasync, file); }

static int true_fsync(int file) { NEXT(fsync, file); }

int fdatasync(int file) { return sync_with(true_fdatasync, file); }

int fsync(int file) { return sync_with(true_fsync, file); }

// Notes the write that a stop waits for.
static void note_write(int file, const void *bytes, size_t count) {
    char path[TEXT_BYTES];
    if (faults->stop_stage == STOP_AWAITS_WRITE && memmem(bytes, count, faults->stop_written, strlen(faults->stop_written))
        && fits(file, faults->stop_pattern, path))
        advance_stop(STOP_AWAITS_WRITE);
}

static void shift(struct timespec *time, int64_t ms) {
    int64_t ns = time->tv_nsec + ms % 1000 * 1000000;
    int64_t carry = ns < 0 ? -1 : ns / 1000000000;
    time->tv_sec += ms / 1000 + carry;
    time->tv_nsec = ns - carry * 1000000000;
}

static int true_clock_gettime(clockid_t clock, struct timespec *time) { NEXT(clock_gettime, clock, time); }

int clock_gettime(clockid_t clock, struct timespec *time) {
    int failed = true_clock_gettime(clock, time);
    if (!failed && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        shift(time, faults->clock_offset_ms);
    return failed;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    (void)zone;
    struct timespec now;
    if (clock_gettime(CLOCK_REALTIME, &now))
        return -1;
    time->tv_sec = now.tv_sec;
    time->tv_usec = now.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *result) {
    struct timespec now;
    if (clock_gettime(CLOCK_REALTIME, &now))
        return (time_t)-1;
    if (result)
        *result = now.tv_sec;
    return now.tv_sec;
}

static int true_timedwait(pthread_cond_t *restrict cond, pthread_mutex_t *restrict mutex, const struct timespec *restrict until) {
    NEXT(pthread_cond_timedwait, cond, mutex, until);
}

// The system's own clock has not jumped, so a time of the shifted clock is shifted back. A time of
// the monotonic clock is small, because it counts from the start of the machine.
int pthread_cond_timedwait(pthread_cond_t *restrict cond, pthread_mutex_t *restrict mutex, const struct timespec *restrict until) {
    struct timespec back = *until;
    if (back.tv_sec > 1000000000)
        shift(&back, -faults->clock_offset_ms);
    return true_timedwait(cond, mutex, &back);
}

static int true_statvfs64(const char *restrict path, struct statvfs64 *restrict found) { NEXT(statvfs64, path, found); }

int statvfs64(const char *restrict path, struct statvfs64 *restrict found) {
    int failed = true_statvfs64(path, found);
    int64_t most = faults->free_bytes_plus_1 - 1;
    if (!failed && most >= 0 && found->f_bavail > most / found->f_frsize)
        found->f_bavail = most / found->f_frsize;
    return failed;
}

#if defined(__x86_64__)
#define ARGUMENT(machine, number) (machine).gregs[number ? REG_RSI : REG_RDI]
#define RESULT(machine) (machine).gregs[REG_RAX]
#else
#define ARGUMENT(machine, number) (machine).regs[number]
#define RESULT(machine) (machine).regs[0]
#endif

// Stands in for the system call statfs, which the kernel has turned into a signal.
static void answer_statfs(int signal, siginfo_t *info, void *context) {
    (void)signal, (void)info;
    mcontext_t *machine = &((ucontext_t *)context)->uc_mcontext;
    struct statfs *found = (struct statfs *)ARGUMENT(*machine, 1);
    int own_errno = errno;

    int file = open((const char *)ARGUMENT(*machine, 0), O_PATH | O_CLOEXEC);
    int failed = file < 0 || fstatfs(file, found);
    RESULT(*machine) = failed ? -errno : 0;
    if (file >= 0)
        close(file);
    errno = own_errno;

    int64_t most = faults->free_bytes_plus_1 - 1;
    if (!failed && most >= 0 && found->f_bavail > (uint64_t)(most / found->f_frsize))
        found->f_bavail = most / found->f_frsize;
}

// Some parts of a member ask the kernel for the free bytes without the C library. With
// TENURE_FAULTS_STATFS they see the limit too.
__attribute__((constructor)) static void trap_statfs(void) {
    if (!getenv("TENURE_FAULTS_STATFS"))
        return;
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_statfs, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    struct sigaction action = {.sa_sigaction = answer_statfs, .sa_flags = SA_SIGINFO};
    if (sigaction(SIGSYS, &action, NULL) || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter)) {
        perror("faults.so: trap statfs");
        _exit(1);
    }
}

// Counts a write to a file. Tells whether it fails because the disk is full.
static int is_full(int file, size_t count) {
    struct stat found;
    if (!(faults->no_room || faults->operations_per_second) || fstat(file, &found) || !S_ISREG(found.st_mode))
        return 0;
    unsynced_bytes += count;
    if (faults->no_room)
        errno = ENOSPC;
    return faults->no_room != 0;
}

ssize_t write(int file, const void *bytes, size_t count) {
    if (is_full(file, count))
        return -1;
    note_write(file, bytes, count);
    NEXT(write, file, bytes, count);
}

ssize_t pwrite(int file, const void *bytes, size_t count, off_t at) {
    if (is_full(file, count))
        return -1;
    note_write(file, bytes, count);
    NEXT(pwrite, file, bytes, count, at);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t at) {
    if (is_full(file, count))
        return -1;
    note_write(file, bytes, count);
    NEXT(pwrite64, file, bytes, count, at);
}

int fallocate(int file, int mode, off_t at, off_t count) {
    if (is_full(file, 0))
        return -1;
    NEXT(fallocate, file, mode, at, count);
}

int fallocate64(int file, int mode, off64_t at, off64_t count) {
    if (is_full(file, 0))
        return -1;
    NEXT(fallocate64, file, mode, at, count);
}

static int is_unreadable(int file) {
    char path[TEXT_BYTES];
    if (faults->failing_reads <= 0 || !fits(file, faults->failed_pattern, path) || faults->passing_reads-- > 0)
        return 0;
    faults->failing_reads--;
    errno = EIO;
    return 1;
}

ssize_t pread(int file, void *bytes, size_t count, off_t at) {
    if (is_unreadable(file))
        return -1;
    NEXT(pread, file, bytes, count, at);
}

ssize_t pread64(int file, void *bytes, size_t count, off64_t at) {
    if (is_unreadable(file))
        return -1;
    NEXT(pread64, file, bytes, count, at);
}
