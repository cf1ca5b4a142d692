/* The calls of libcephfs on which an NFS server relies: reclaim and size changes. With an argument, the program also
 * waits for the end of the grace period. */
#include <cephfs/libcephfs.h>
#include <errno.h>
#include <stdint.h>
#include <string.h>
#include <time.h>

#include "expect.h"

static UserPerm *root;

/* A server with a name replaces the previous server of that name, as Ganesha does. */
static struct ceph_mount_info *start(const char *name) {
    struct ceph_mount_info *mount;
    OK(ceph_create(&mount, NULL));
    OK(ceph_conf_read_file(mount, NULL));
    if (name) {
        EXPECT(-EOPNOTSUPP, ceph_start_reclaim(mount, name, 0));
        OK(ceph_start_reclaim(mount, name, CEPH_RECLAIM_RESET));
        ceph_finish_reclaim(mount);
        ceph_set_uuid(mount, name);
    }
    OK(ceph_mount(mount, NULL));
    return mount;
}

static Fh *open_file(struct ceph_mount_info *mount, const char *name, mode_t mode, UserPerm *user, Inode **file) {
    Inode *top, *unused;
    Fh *handle;
    OK(ceph_ll_lookup_root(mount, &top));
    OK(ceph_ll_create(mount, top, name, mode, O_RDWR, file ? file : &unused, &handle, NULL, 0, 0, user));
    return handle;
}

static int lock(struct ceph_mount_info *mount, Fh *handle, short type) {
    struct flock range = {.l_type = type, .l_whence = SEEK_SET, .l_len = 100};
    return ceph_ll_setlk(mount, handle, &range, 1, 0);
}

static void check_reclaim(int awaits_grace) {
    struct ceph_mount_info *old = start("server"), *other = start(NULL);
    Fh *old_taken = open_file(old, "taken", 0644, root, NULL), *old_left = open_file(old, "left", 0644, root, NULL);
    Fh *other_taken = open_file(other, "taken", 0644, root, NULL);
    Fh *other_left = open_file(other, "left", 0644, root, NULL);
    OK(lock(old, old_taken, F_WRLCK));
    OK(lock(old, old_left, F_WRLCK));
    EXPECT(3, ceph_ll_write(old, old_taken, 0, 3, "old"));
    OK(ceph_ll_fsync(old, old_taken, 0));
    EXPECT(3, ceph_ll_write(old, old_taken, 3, 3, "old"));

    time_t replaced = time(NULL);
    struct ceph_mount_info *new = start("server");
    EXPECT(-EISCONN, ceph_start_reclaim(new, "server", CEPH_RECLAIM_RESET));
    EXPECT(-EAGAIN, lock(other, other_taken, F_RDLCK));
    Fh *new_taken = open_file(new, "taken", 0644, root, NULL);
    OK(lock(new, new_taken, F_WRLCK));
    char content[9] = {0};
    EXPECT(3, ceph_ll_read(new, new_taken, 0, 3, content));
    OK(strcmp(content, "old"));
    EXPECT(6, ceph_ll_write(new, new_taken, 0, 6, "newnew"));
    OK(ceph_ll_fsync(new, new_taken, 0));

    /* The old server still runs. Its handles have lost their locks, and its next session is not the successor. */
    CHECK(ceph_ll_write(old, old_taken, 0, 4, "late") < 0 || ceph_ll_fsync(old, old_taken, 0) < 0);
    EXPECT(-EIO, lock(old, old_left, F_WRLCK));
    EXPECT(-EAGAIN, lock(old, open_file(old, "left", 0644, root, NULL), F_WRLCK));
    EXPECT(6, ceph_ll_read(other, other_taken, 0, 8, content));
    OK(strcmp(content, "newnew"));

    EXPECT(-EAGAIN, lock(other, other_taken, F_RDLCK));
    OK(lock(new, new_taken, F_UNLCK));
    OK(lock(other, other_taken, F_WRLCK));
    EXPECT(-EAGAIN, lock(other, other_left, F_RDLCK));
    if (awaits_grace) {
        while (lock(other, other_left, F_RDLCK) == -EAGAIN) {
            CHECK(time(NULL) - replaced < 280);
            sleep(1);
        }
        CHECK(time(NULL) - replaced >= 99);
        OK(lock(other, other_left, F_WRLCK));
    }
    ceph_shutdown(old);
    OK(ceph_unmount(new));
    OK(ceph_unmount(other));
}

static int resize(struct ceph_mount_info *mount, Inode *file, uint64_t size, int further, UserPerm *user) {
    struct ceph_statx values = {.stx_size = size, .stx_mode = 0400};
    return ceph_ll_setattr(mount, file, &values, CEPH_SETATTR_SIZE | further, user);
}

static uint64_t size_of(struct ceph_mount_info *mount, const char *path) {
    struct ceph_statx attributes;
    OK(ceph_statx(mount, path, &attributes, CEPH_STATX_SIZE, 0));
    return attributes.stx_size;
}

static void check_sizes(void) {
    struct ceph_mount_info *mount = start(NULL), *other = start(NULL);
    UserPerm *owner = ceph_userperm_new(7, 7, 0, NULL), *user = ceph_userperm_new(8, 8, 0, NULL);
    Inode *top, *file;
    OK(ceph_chmod(mount, "/", 0777));
    OK(ceph_ll_lookup_root(mount, &top));

    /* cp does this with a read-only file that ends in a hole. The data is still in the buffer. */
    Fh *handle = open_file(mount, "copy", 0444, owner, &file);
    EXPECT(4, ceph_ll_write(mount, handle, 0, 4, "data"));
    OK(resize(mount, file, 1 << 20, 0, owner));
    EXPECT(1 << 20, size_of(other, "copy"));
    EXPECT(4, ceph_ll_write(mount, handle, 4, 4, "more"));
    OK(resize(mount, file, 6, CEPH_SETATTR_MODE | CEPH_SETATTR_MTIME_NOW, owner));
    OK(ceph_ll_close(mount, handle));
    EXPECT(6, size_of(other, "copy"));

    EXPECT(-EACCES, resize(mount, file, 1, 0, user));
    EXPECT(-EFBIG, resize(mount, file, UINT64_MAX, 0, owner));
    EXPECT(-EISDIR, resize(mount, top, 1, 0, root));
    OK(ceph_chmod(mount, "copy", 0666));
    EXPECT(-EPERM, resize(mount, file, 1, CEPH_SETATTR_MODE, user));
    EXPECT(6, size_of(other, "copy"));
    OK(resize(mount, file, 1, 0, user));
    EXPECT(1, size_of(other, "copy"));
    OK(ceph_unmount(mount));
    OK(ceph_unmount(other));
}

int main(int count, char **arguments) {
    (void)arguments;
    root = ceph_userperm_new(0, 0, 0, NULL);
    check_sizes();
    check_reclaim(count > 1);
    puts("ok");
    return 0;
}
