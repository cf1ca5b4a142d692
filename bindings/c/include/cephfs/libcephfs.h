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

#define CEPH_RECLAIM_RESET 1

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

/* ---- Mounts and configuration ---- */

/* Returns a description of the library, and the version of the libcephfs API that it implements. */
const char *ceph_version(int *major, int *minor, int *patch);

/* Creates a handle for the user `client.ID`, and applies `CEPH_ARGS`. NULL means its `--id`, or else `admin`. */
int ceph_create(struct ceph_mount_info * *mount, const char *id);

/* Creates a handle with a copy of a librados handle's configuration. */
int ceph_create_from_rados(struct ceph_mount_info * *mount, rados_t cluster);

/* Reads the first existing file in a list of paths. NULL means `CEPH_CONF`, or else the default search path. */
int ceph_conf_read_file(struct ceph_mount_info * mount, const char *paths);

/* Applies the library's options among command-line arguments. */
int ceph_conf_parse_argv(struct ceph_mount_info * mount, int argc, const char **argv);

/* Applies the command-line options in an environment variable. NULL means `CEPH_ARGS`. */
int ceph_conf_parse_env(struct ceph_mount_info * mount, const char *variable);

/* Sets an option. Returns -ENOENT for an unknown name. */
int ceph_conf_set(struct ceph_mount_info * mount, const char *option, const char *value);

/* Copies an option's value. Returns -ENAMETOOLONG if the buffer is too small. */
int ceph_conf_get(struct ceph_mount_info * mount, const char *option, char *buffer, size_t length);

/* Sets the option `client_mount_timeout`. */
int ceph_set_mount_timeout(struct ceph_mount_info * mount, uint32_t seconds);

/* Sets the option `client_fs`, which names the file system to mount. */
int ceph_select_filesystem(struct ceph_mount_info * mount, const char *name);

/* Starts the handle's threads and connects to the monitors, unless that has been done. */
int ceph_init(struct ceph_mount_info * mount);

/* Mounts a directory of the file system. NULL means the option `client_mountpoint`, or else `/`. */
int ceph_mount(struct ceph_mount_info * mount, const char *root);

/* Returns 1 if the file system is mounted, and otherwise 0. */
int ceph_is_mounted(struct ceph_mount_info * mount);

/* Returns the id of the mounted file system. */
int64_t ceph_get_fs_cid(struct ceph_mount_info * mount);

/* Returns the id of the handle's connection to the monitors, or 0 before `ceph_init`. */
uint64_t ceph_get_instance_id(struct ceph_mount_info * mount);

/* Sets the umask, which is initially 0, and returns the previous one. */
uint32_t ceph_umask(struct ceph_mount_info * mount, uint32_t mode);

/* Registers the callback that supplies the umask. The other callbacks are never called. */
void ceph_ll_register_callbacks(struct ceph_mount_info * mount, const struct ceph_client_callback_args *callbacks);

/* Makes all writes of this mount durable. */
int ceph_sync_fs(struct ceph_mount_info * mount);

/* Writes all buffered data, closes all files and ends the sessions. The handle can be mounted again. */
int ceph_unmount(struct ceph_mount_info * mount);

/* Names the session of the next mount. If it crashes or is aborted, its locks are kept for a successor. */
void ceph_set_uuid(struct ceph_mount_info * mount, const char *uuid);

/* Sets how long the locks of a named session wait for a successor: at least 100 and at most 300 seconds. */
void ceph_set_session_timeout(struct ceph_mount_info * mount, unsigned int seconds);

/* Makes the next mount end this user's session of that name, if there is one. Only that mount can take its locks
 * for 100 seconds. Returns -EOPNOTSUPP unless `flags` is `CEPH_RECLAIM_RESET` and the cluster has release 4. */
int ceph_start_reclaim(struct ceph_mount_info * mount, const char *uuid, unsigned int flags);

/* Does nothing, because a reset needs no second step. */
void ceph_finish_reclaim(struct ceph_mount_info * mount);

/* Ends the connection. Buffered data may be lost, and the handle can only be released. A named session first tries
 * for five seconds to return its leases, so that other clients do not wait for it. */
int ceph_abort_conn(struct ceph_mount_info * mount);

/* Releases the handle. Returns -EISCONN while the file system is mounted. */
int ceph_release(struct ceph_mount_info * mount);

/* Unmounts the file system if it is mounted, and releases the handle. Use `ceph_unmount` to see write errors. */
void ceph_shutdown(struct ceph_mount_info * mount);

/* Frees a buffer that the library returned. */
void ceph_buffer_free(char *buffer);

/* ---- Names and snapshots ---- */

/* Creates a directory. */
int ceph_mkdir(struct ceph_mount_info * mount, const char *path, uint32_t mode);

/* Creates a directory, with a path that is relative to an open directory. */
int ceph_mkdirat(struct ceph_mount_info * mount, int directory, const char *path, uint32_t mode);

/* Creates a directory and its missing parents. Returns -EEXIST if the directory itself exists. */
int ceph_mkdirs(struct ceph_mount_info * mount, const char *path, uint32_t mode);

/* Removes an empty directory. */
int ceph_rmdir(struct ceph_mount_info * mount, const char *path);

/* Removes a name that is not a directory. */
int ceph_unlink(struct ceph_mount_info * mount, const char *path);

/* Removes a name, or with `AT_REMOVEDIR` a directory, relative to an open directory. */
int ceph_unlinkat(struct ceph_mount_info * mount, int directory, const char *path, int flags);

/* Renames atomically. Returns -EXDEV between volumes. */
int ceph_rename(struct ceph_mount_info * mount, const char *from, const char *to);

/* Creates a hard link. Follows a symbolic link at `existing`. */
int ceph_link(struct ceph_mount_info * mount, const char *existing, const char *path);

/* Creates a symbolic link at `path`. */
int ceph_symlink(struct ceph_mount_info * mount, const char *target, const char *path);

/* Creates a symbolic link, with a path that is relative to an open directory. */
int ceph_symlinkat(struct ceph_mount_info * mount, const char *target, int directory, const char *path);

/* Copies the target of a symbolic link without a NUL byte, and returns the number of bytes copied. */
int ceph_readlink(struct ceph_mount_info * mount, const char *path, char *buffer, int64_t size);

/* Copies the target of a symbolic link, with a path that is relative to an open directory. */
int ceph_readlinkat(struct ceph_mount_info * mount, int directory, const char *path, char *buffer, int64_t size);

/* Creates a regular file, a device, a FIFO or a socket. */
int ceph_mknod(struct ceph_mount_info * mount, const char *path, uint32_t mode, uint64_t device);

/* Takes a snapshot of the volume whose root is at `path`. Returns -EOPNOTSUPP if there is any metadata. */
int ceph_mksnap(struct ceph_mount_info * mount, const char *path, const char *name, uint32_t mode,
    const struct snap_metadata * metadata, size_t count);

/* Removes a snapshot of the volume whose root is at `path`. */
int ceph_rmsnap(struct ceph_mount_info * mount, const char *path, const char *name);

/* Returns the id of the snapshot that holds `path`. Returns -EINVAL outside a snapshot. */
int ceph_get_snap_info(struct ceph_mount_info * mount, const char *path, struct snap_info *info);

/* Does nothing, because a `snap_info` holds no memory. */
void ceph_free_snap_info_buffer(struct snap_info *info);

/* ---- Directories ---- */

/* Changes the working directory of the mount. */
int ceph_chdir(struct ceph_mount_info * mount, const char *path);

/* Returns the path that the working directory had at `ceph_chdir`. It is valid until the next `ceph_chdir`. */
const char *ceph_getcwd(struct ceph_mount_info * mount);

/* Opens a directory stream. */
int ceph_opendir(struct ceph_mount_info * mount, const char *path, struct ceph_dir_result * *stream);

/* Opens a stream of an open directory. The descriptor stays open and must be closed separately. */
int ceph_fdopendir(struct ceph_mount_info * mount, int directory, struct ceph_dir_result * *stream);

/* Releases a directory stream. */
int ceph_closedir(struct ceph_mount_info * mount, struct ceph_dir_result * stream);

/* Returns the next entry, which is valid until the next call. Returns NULL at the end, and on an error, which also
 * sets `errno`. */
struct dirent * ceph_readdir(struct ceph_mount_info * mount, struct ceph_dir_result * stream);

/* Copies the next entry and returns 1, or returns 0 at the end. */
int ceph_readdir_r(struct ceph_mount_info * mount, struct ceph_dir_result * stream, struct dirent *entry);

/* Copies the next entry with its attributes and returns 1, or returns 0 at the end. Unless `inode` is NULL, it
 * receives a reference that `ceph_ll_put` releases. */
int ceph_readdirplus_r(struct ceph_mount_info * mount, struct ceph_dir_result * stream, struct dirent *entry,
    struct ceph_statx *attributes, unsigned int want, unsigned int flags, Inode * *inode);

/* Returns to the start of the directory, and reads it again. */
void ceph_rewinddir(struct ceph_mount_info * mount, struct ceph_dir_result * stream);

/* Returns the position of the stream. A position stays valid in other streams and after restarts. */
int64_t ceph_telldir(struct ceph_mount_info * mount, struct ceph_dir_result * stream);

/* Moves to a position from `ceph_telldir` or from the `d_off` of an entry. */
void ceph_seekdir(struct ceph_mount_info * mount, struct ceph_dir_result * stream, int64_t position);

/* ---- Files ---- */

/* Opens or creates a file, or opens a directory, and returns a descriptor of this mount. */
int ceph_open(struct ceph_mount_info * mount, const char *path, int flags, uint32_t mode);

/* Opens a path that is relative to an open directory. */
int ceph_openat(struct ceph_mount_info * mount, int directory, const char *path, int flags, uint32_t mode);

/* Writes the file's buffered data and closes the descriptor, also if it returns a write error. */
int ceph_close(struct ceph_mount_info * mount, int file);

/* Sets and returns the file position. */
int64_t ceph_lseek(struct ceph_mount_info * mount, int file, int64_t offset, int whence);

/* Reads at `offset`, or at the file position if `offset` is negative. Returns the number of bytes read. */
int ceph_read(struct ceph_mount_info * mount, int file, char *buffer, int64_t size, int64_t offset);

/* Reads into several buffers. A negative `offset` means the file position. */
int ceph_preadv(struct ceph_mount_info * mount, int file, const struct iovec *vector, int count, int64_t offset);

/* Writes at `offset`, or at the file position if `offset` is negative. Returns the number of bytes written. */
int ceph_write(struct ceph_mount_info * mount, int file, const char *data, int64_t size, int64_t offset);

/* Writes several buffers. A negative `offset` means the file position. */
int ceph_pwritev(struct ceph_mount_info * mount, int file, const struct iovec *vector, int count, int64_t offset);

/* Sets the size of a file that is open for writing. */
int ceph_ftruncate(struct ceph_mount_info * mount, int file, int64_t size);

/* Makes the file's data and attributes durable. */
int ceph_fsync(struct ceph_mount_info * mount, int file, int data_only);

/* Extends a file, or zeroes a range with `FALLOC_FL_PUNCH_HOLE` or `FALLOC_FL_ZERO_RANGE`. No space is reserved. */
int ceph_fallocate(struct ceph_mount_info * mount, int file, int mode, int64_t offset, int64_t length);

/* Takes or releases a lock of a whole regular file for `owner`, as `flock` does. */
int ceph_flock(struct ceph_mount_info * mount, int file, int operation, uint64_t owner);

/* ---- Attributes ---- */

/* Returns the attributes of a path. `flags` may hold `AT_SYMLINK_NOFOLLOW`. */
int ceph_statx(struct ceph_mount_info * mount, const char *path, struct ceph_statx *attributes, unsigned int want,
    unsigned int flags);

/* Returns the attributes of a path that is relative to an open directory. */
int ceph_statxat(struct ceph_mount_info * mount, int directory, const char *path, struct ceph_statx *attributes,
    unsigned int want, unsigned int flags);

/* Returns the attributes of an open file. */
int ceph_fstatx(struct ceph_mount_info * mount, int file, struct ceph_statx *attributes, unsigned int want,
    unsigned int flags);

/* Returns the quota of the volume that holds the path, or else the space of its data pool. */
int ceph_statfs(struct ceph_mount_info * mount, const char *path, struct statvfs *space);

/* Changes the attributes that the `CEPH_SETATTR_` bits of `mask` select. */
int ceph_setattrx(struct ceph_mount_info * mount, const char *path, const struct ceph_statx *values, int mask,
    int flags);

/* Changes the selected attributes of an open file. */
int ceph_fsetattrx(struct ceph_mount_info * mount, int file, const struct ceph_statx *values, int mask);

/* Sets the size of a file. */
int ceph_truncate(struct ceph_mount_info * mount, const char *path, int64_t size);

/* Sets the permission bits. */
int ceph_chmod(struct ceph_mount_info * mount, const char *path, uint32_t mode);

/* Sets the permission bits without following a symbolic link. */
int ceph_lchmod(struct ceph_mount_info * mount, const char *path, uint32_t mode);

/* Sets the permission bits of an open file. */
int ceph_fchmod(struct ceph_mount_info * mount, int file, uint32_t mode);

/* Sets the permission bits of a path that is relative to an open directory. */
int ceph_chmodat(struct ceph_mount_info * mount, int directory, const char *path, uint32_t mode, int flags);

/* Sets the owner and the group. An id of -1 stays as it is. */
int ceph_chown(struct ceph_mount_info * mount, const char *path, uint32_t uid, uint32_t gid);

/* Sets the owner and the group without following a symbolic link. */
int ceph_lchown(struct ceph_mount_info * mount, const char *path, uint32_t uid, uint32_t gid);

/* Sets the owner and the group of an open file. */
int ceph_fchown(struct ceph_mount_info * mount, int file, uint32_t uid, uint32_t gid);

/* Sets the owner and the group of a path that is relative to an open directory. */
int ceph_chownat(struct ceph_mount_info * mount, int directory, const char *path, uint32_t uid, uint32_t gid,
    int flags);

/* Sets the access and modification times in seconds. NULL means the present. */
int ceph_utime(struct ceph_mount_info * mount, const char *path, const struct utimbuf *times);

/* Sets the times of an open file in seconds. */
int ceph_futime(struct ceph_mount_info * mount, int file, const struct utimbuf *times);

/* Sets the access and modification times in microseconds. */
int ceph_utimes(struct ceph_mount_info * mount, const char *path, const struct timeval *times);

/* Sets the times in microseconds without following a symbolic link. */
int ceph_lutimes(struct ceph_mount_info * mount, const char *path, const struct timeval *times);

/* Sets the times of an open file in microseconds. */
int ceph_futimes(struct ceph_mount_info * mount, int file, const struct timeval *times);

/* Sets the times of an open file in nanoseconds. Accepts `UTIME_NOW` and `UTIME_OMIT`. */
int ceph_futimens(struct ceph_mount_info * mount, int file, const struct timespec *times);

/* Sets the times of a path that is relative to an open directory, in nanoseconds. */
int ceph_utimensat(struct ceph_mount_info * mount, int directory, const char *path, const struct timespec *times,
    int flags);

/* ---- Extended attributes ---- */

/* Copies an attribute's value and returns its size. With a `size` of 0, only returns the size. */
int ceph_getxattr(struct ceph_mount_info * mount, const char *path, const char *name, char *value, size_t size);

/* Copies an attribute's value without following a symbolic link. */
int ceph_lgetxattr(struct ceph_mount_info * mount, const char *path, const char *name, char *value, size_t size);

/* Copies the value of an attribute of an open file. */
int ceph_fgetxattr(struct ceph_mount_info * mount, int file, const char *name, char *value, size_t size);

/* Copies the names, each with a NUL byte, and returns their size. With a `size` of 0, only returns the size. */
int ceph_listxattr(struct ceph_mount_info * mount, const char *path, char *names, size_t size);

/* Copies the attribute names without following a symbolic link. */
int ceph_llistxattr(struct ceph_mount_info * mount, const char *path, char *names, size_t size);

/* Copies the attribute names of an open file. */
int ceph_flistxattr(struct ceph_mount_info * mount, int file, char *names, size_t size);

/* Sets an attribute. `flags` may be `XATTR_CREATE` or `XATTR_REPLACE`. */
int ceph_setxattr(struct ceph_mount_info * mount, const char *path, const char *name, const char *value, size_t size,
    int flags);

/* Sets an attribute without following a symbolic link. */
int ceph_lsetxattr(struct ceph_mount_info * mount, const char *path, const char *name, const char *value, size_t size,
    int flags);

/* Sets an attribute of an open file. */
int ceph_fsetxattr(struct ceph_mount_info * mount, int file, const char *name, const char *value, size_t size,
    int flags);

/* Removes an attribute. Returns -ENODATA if it does not exist. */
int ceph_removexattr(struct ceph_mount_info * mount, const char *path, const char *name);

/* Removes an attribute without following a symbolic link. */
int ceph_lremovexattr(struct ceph_mount_info * mount, const char *path, const char *name);

/* Removes an attribute of an open file. */
int ceph_fremovexattr(struct ceph_mount_info * mount, int file, const char *name);

/* ---- Layouts and pools ---- */

/* Returns the layout of an open file. Any of the pointers may be NULL. */
int ceph_get_file_layout(struct ceph_mount_info * mount, int file, int *stripe_unit, int *stripe_count,
    int *object_size, int *pool);

/* Copies the name of an open file's data pool, and returns its length. With a `size` of 0, only returns the length. */
int ceph_get_file_pool_name(struct ceph_mount_info * mount, int file, char *buffer, size_t size);

/* Copies the name of the file system's default data pool, and returns its length. */
int ceph_get_default_data_pool_name(struct ceph_mount_info * mount, char *buffer, size_t size);

/* Returns the number of replicas or shards of an open file's data. */
int ceph_get_file_replication(struct ceph_mount_info * mount, int file);

/* Returns the number of replicas or shards of a path's data. */
int ceph_get_path_replication(struct ceph_mount_info * mount, const char *path);

/* Returns the id of a pool. */
int ceph_get_pool_id(struct ceph_mount_info * mount, const char *name);

/* Returns the number of replicas or shards of a pool. */
int ceph_get_pool_replication(struct ceph_mount_info * mount, int pool);

/* ---- The inode interface ---- */

/* Describes a user with its supplementary groups, which are copied. */
UserPerm * ceph_userperm_new(uint32_t uid, uint32_t gid, int group_count, const uint32_t *groups);

/* Releases the result of `ceph_userperm_new`. */
void ceph_userperm_destroy(UserPerm * user);

/* Makes the functions that take no user act as this one, which is copied. Returns -EISCONN while mounted. */
int ceph_mount_perms_set(struct ceph_mount_info * mount, UserPerm * user);

/* Returns a reference to the root of the mount. Every reference is released with `ceph_ll_put`. */
int ceph_ll_lookup_root(struct ceph_mount_info * mount, Inode * *inode);

/* Returns a reference to an inode by number and snapshot. Numbers survive restarts and are never reused. Returns
 * -ESTALE for an inode that no longer exists. */
int ceph_ll_lookup_vino(struct ceph_mount_info * mount, vinodeno_t id, Inode * *inode);

/* Returns a reference to a live inode by number. */
int ceph_ll_lookup_inode(struct ceph_mount_info * mount, inodeno_t number, Inode * *inode);

/* Looks up one name in a directory. */
int ceph_ll_lookup(struct ceph_mount_info * mount, Inode * parent, const char *name, Inode * *inode,
    struct ceph_statx *attributes, unsigned int want, unsigned int flags, UserPerm * user);

/* Resolves a path. `flags` may hold `AT_SYMLINK_NOFOLLOW`. */
int ceph_ll_walk(struct ceph_mount_info * mount, const char *path, Inode * *inode, struct ceph_statx *attributes,
    unsigned int want, unsigned int flags, UserPerm * user);

/* Releases one reference to an inode. Returns 1 if it was the last. */
int ceph_ll_put(struct ceph_mount_info * mount, Inode * inode);

/* Releases `count` references to an inode. Returns 1 if none remains. */
int ceph_ll_forget(struct ceph_mount_info * mount, Inode * inode, int count);

/* Returns the attributes of an inode. */
int ceph_ll_getattr(struct ceph_mount_info * mount, Inode * inode, struct ceph_statx *attributes, unsigned int want,
    unsigned int flags, UserPerm * user);

/* Changes the attributes that the `CEPH_SETATTR_` bits of `mask` select. The owner may always set the size. */
int ceph_ll_setattr(struct ceph_mount_info * mount, Inode * inode, const struct ceph_statx *values, int mask,
    UserPerm * user);

/* Returns the quota of the inode's volume, or else the space of its data pool. */
int ceph_ll_statfs(struct ceph_mount_info * mount, Inode * inode, struct statvfs *space);

/* Copies the target of a symbolic link without a NUL byte, and returns the number of bytes copied. */
int ceph_ll_readlink(struct ceph_mount_info * mount, Inode * inode, char *buffer, size_t size, UserPerm * user);

/* Creates and opens a regular file. Opens an existing one unless `flags` holds `O_EXCL`. */
int ceph_ll_create(struct ceph_mount_info * mount, Inode * parent, const char *name, uint32_t mode, int flags,
    Inode * *inode, Fh * *file, struct ceph_statx *attributes, unsigned int want, unsigned int lookup_flags,
    UserPerm * user);

/* Creates a regular file, a device, a FIFO or a socket. */
int ceph_ll_mknod(struct ceph_mount_info * mount, Inode * parent, const char *name, uint32_t mode, uint64_t device,
    Inode * *inode, struct ceph_statx *attributes, unsigned int want, unsigned int flags, UserPerm * user);

/* Creates a directory. */
int ceph_ll_mkdir(struct ceph_mount_info * mount, Inode * parent, const char *name, uint32_t mode, Inode * *inode,
    struct ceph_statx *attributes, unsigned int want, unsigned int flags, UserPerm * user);

/* Creates a symbolic link. */
int ceph_ll_symlink(struct ceph_mount_info * mount, Inode * parent, const char *name, const char *target,
    Inode * *inode, struct ceph_statx *attributes, unsigned int want, unsigned int flags, UserPerm * user);

/* Creates a hard link. */
int ceph_ll_link(struct ceph_mount_info * mount, Inode * inode, Inode * parent, const char *name, UserPerm * user);

/* Removes a name that is not a directory. */
int ceph_ll_unlink(struct ceph_mount_info * mount, Inode * parent, const char *name, UserPerm * user);

/* Removes an empty directory. */
int ceph_ll_rmdir(struct ceph_mount_info * mount, Inode * parent, const char *name, UserPerm * user);

/* Renames atomically. */
int ceph_ll_rename(struct ceph_mount_info * mount, Inode * parent, const char *name, Inode * new_parent,
    const char *new_name, UserPerm * user);

/* Opens a directory stream. */
int ceph_ll_opendir(struct ceph_mount_info * mount, Inode * inode, struct ceph_dir_result * *stream, UserPerm * user);

/* Releases a directory stream. */
int ceph_ll_releasedir(struct ceph_mount_info * mount, struct ceph_dir_result * stream);

/* Opens an inode. The owner may open a file whatever its mode, because an NFS server reopens files that a client
 * created without write permission. */
int ceph_ll_open(struct ceph_mount_info * mount, Inode * inode, int flags, Fh * *file, UserPerm * user);

/* Writes the file's buffered data and releases the handle, also if it returns a write error. */
int ceph_ll_close(struct ceph_mount_info * mount, Fh * file);

/* Sets and returns the file position. */
int64_t ceph_ll_lseek(struct ceph_mount_info * mount, Fh * file, int64_t offset, int whence);

/* Reads at `offset`, or at the file position if `offset` is negative. Returns the number of bytes read. */
int ceph_ll_read(struct ceph_mount_info * mount, Fh * file, int64_t offset, uint64_t size, char *buffer);

/* Writes at `offset`, or at the file position if `offset` is negative. Returns the number of bytes written. */
int ceph_ll_write(struct ceph_mount_info * mount, Fh * file, int64_t offset, uint64_t size, const char *data);

/* Makes the file's data and attributes durable. */
int ceph_ll_fsync(struct ceph_mount_info * mount, Fh * file, int data_only);

/* Makes the data and attributes of an inode durable, whichever handles wrote them. */
int ceph_ll_sync_inode(struct ceph_mount_info * mount, Inode * inode, int data_only);

/* Extends a file or zeroes a range. No space is reserved. */
int ceph_ll_fallocate(struct ceph_mount_info * mount, Fh * file, int mode, int64_t offset, int64_t length);

/* Replaces `range` with a lock of another owner that conflicts with it, or sets its type to `F_UNLCK`. */
int ceph_ll_getlk(struct ceph_mount_info * mount, Fh * file, struct flock *range, uint64_t owner);

/* Takes or releases a byte-range lock. Returns -EAGAIN on a conflict unless `wait` is set. */
int ceph_ll_setlk(struct ceph_mount_info * mount, Fh * file, const struct flock *range, uint64_t owner, int wait);

/* Copies an extended attribute's value and returns its size. With a `size` of 0, only returns the size. */
int ceph_ll_getxattr(struct ceph_mount_info * mount, Inode * inode, const char *name, char *value, size_t size,
    UserPerm * user);

/* Copies the names of the extended attributes unless `size` is 0, and stores their size in `needed`. */
int ceph_ll_listxattr(struct ceph_mount_info * mount, Inode * inode, char *names, size_t size, size_t *needed,
    UserPerm * user);

/* Sets an extended attribute. */
int ceph_ll_setxattr(struct ceph_mount_info * mount, Inode * inode, const char *name, const char *value, size_t size,
    int flags, UserPerm * user);

/* Removes an extended attribute. */
int ceph_ll_removexattr(struct ceph_mount_info * mount, Inode * inode, const char *name, UserPerm * user);

/* ---- Unsupported features ---- */

/* Returns -EOPNOTSUPP. `ika fs` has the administrative commands. */
int ceph_mds_command(struct ceph_mount_info * mount, const char *server, const char *const *command, size_t count,
    const char *input, size_t input_size, char **output, size_t *output_size, char **status, size_t *status_size);

/* Returns -EOPNOTSUPP. Clients are blocklisted by id, not by address. */
int ceph_getaddrs(struct ceph_mount_info * mount, char **addresses);

/* Returns -EOPNOTSUPP. Leases do not correspond to Ceph's capability bits. */
int ceph_debug_get_fd_caps(struct ceph_mount_info * mount, int file);

/* Returns -EOPNOTSUPP. */
int ceph_debug_get_file_caps(struct ceph_mount_info * mount, const char *path);

/* Returns -EOPNOTSUPP. I/O is always coherent. */
int ceph_lazyio(struct ceph_mount_info * mount, int file, int enable);

/* Returns -EOPNOTSUPP. */
int ceph_lazyio_propagate(struct ceph_mount_info * mount, int file, int64_t offset, size_t count);

/* Returns -EOPNOTSUPP. */
int ceph_lazyio_synchronize(struct ceph_mount_info * mount, int file, int64_t offset, size_t count);

/* Returns -EOPNOTSUPP. */
int ceph_ll_delegation(struct ceph_mount_info * mount, Fh * file, unsigned int kind, ceph_deleg_cb_t recall,
    void *data);

/* Returns -EOPNOTSUPP, after which nfs-ganesha grants no delegations. */
int ceph_set_deleg_timeout(struct ceph_mount_info * mount, uint32_t seconds);

/* Returns 0 in place of EOPNOTSUPP: no delegation may be held for any time. */
uint32_t ceph_get_cap_return_timeout(struct ceph_mount_info * mount);

/* END GENERATED FUNCTIONS */

#ifdef __cplusplus
}
#endif

#endif
