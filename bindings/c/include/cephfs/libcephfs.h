/*
 * The libcephfs C API, as ika implements it. The manual is docs/using/libcephfs.md.
 *
 * A function that returns a signed number returns a negative errno value on failure.
 */
#ifndef IKA_LIBCEPHFS_H
#define IKA_LIBCEPHFS_H

#include <dirent.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/time.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <time.h>
#include <utime.h>

#ifdef __cplusplus
extern "C" {
#endif

#ifndef VOIDPTR_RADOS_T
#define VOIDPTR_RADOS_T
typedef void *rados_t;
#endif

struct ceph_mount_info;
struct ceph_dir_result;
typedef struct UserPerm UserPerm;
typedef struct Inode Inode;
typedef struct Fh Fh;

/* The snapshot id of a live inode. */
#define CEPH_NOSNAP ((uint64_t)(-2))
/* As a directory descriptor: the working directory of the mount. */
#define CEPHFS_AT_FDCWD (-100)

typedef struct inodeno_t { uint64_t val; } inodeno_t;
typedef struct _snapid_t { uint64_t val; } snapid_t;
typedef struct vinodeno_t { inodeno_t ino; snapid_t snapid; } vinodeno_t;

/* Every field is always filled, whatever the caller requests. stx_dev holds the snapshot id. */
struct ceph_statx {
    uint32_t stx_mask, stx_blksize, stx_nlink, stx_uid, stx_gid;
    uint16_t stx_mode;
    uint64_t stx_ino, stx_size, stx_blocks;
    dev_t stx_dev, stx_rdev;
    struct timespec stx_atime, stx_ctime, stx_mtime, stx_btime;
    uint64_t stx_version;
};

/* Bits of stx_mask. */
enum {
    CEPH_STATX_MODE = 1 << 0,
    CEPH_STATX_NLINK = 1 << 1,
    CEPH_STATX_UID = 1 << 2,
    CEPH_STATX_GID = 1 << 3,
    CEPH_STATX_RDEV = 1 << 4,
    CEPH_STATX_ATIME = 1 << 5,
    CEPH_STATX_MTIME = 1 << 6,
    CEPH_STATX_CTIME = 1 << 7,
    CEPH_STATX_INO = 1 << 8,
    CEPH_STATX_SIZE = 1 << 9,
    CEPH_STATX_BLOCKS = 1 << 10,
    CEPH_STATX_BTIME = 1 << 11,
    CEPH_STATX_VERSION = 1 << 12,
    CEPH_STATX_BASIC_STATS = (1 << 11) - 1,
    CEPH_STATX_ALL_STATS = (1 << 13) - 1
};

/* The attributes that a call changes. The change time and the birth time cannot be set. */
enum {
    CEPH_SETATTR_MODE = 1 << 0,
    CEPH_SETATTR_UID = 1 << 1,
    CEPH_SETATTR_GID = 1 << 2,
    CEPH_SETATTR_MTIME = 1 << 3,
    CEPH_SETATTR_ATIME = 1 << 4,
    CEPH_SETATTR_SIZE = 1 << 5,
    CEPH_SETATTR_CTIME = 1 << 6,
    CEPH_SETATTR_MTIME_NOW = 1 << 7,
    CEPH_SETATTR_ATIME_NOW = 1 << 8,
    CEPH_SETATTR_BTIME = 1 << 9
};

struct snap_metadata { const char *key, *value; };
struct snap_info { uint64_t id; size_t nr_snap_metadata; struct snap_metadata *snap_metadata; };

/* Only umask_cb is ever called. */
struct ceph_client_callback_args {
    void *handle;
    void (*ino_cb)(void *handle, vinodeno_t inode, int64_t offset, int64_t length);
    void (*dentry_cb)(void *handle, vinodeno_t directory, vinodeno_t inode, const char *name, size_t length);
    void (*switch_intr_cb)(void *handle, void *data);
    int (*remount_cb)(void *handle);
    mode_t (*umask_cb)(void *handle);
    void (*ino_release_cb)(void *handle, vinodeno_t inode);
};

typedef void (*ceph_deleg_cb_t)(Fh *file, void *data);

/* BEGIN GENERATED FUNCTIONS */
/* END GENERATED FUNCTIONS */

#ifdef __cplusplus
}
#endif

#endif
