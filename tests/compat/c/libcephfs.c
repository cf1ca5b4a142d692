/* The inode interface of libcephfs, with short buffers, null arguments and a shutdown with files still open. */
#include <cephfs/libcephfs.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "expect.h"

static mode_t strict_umask(void *handle) { return *(mode_t *)handle; }

static struct ceph_mount_info *mount_home(void) {
    struct ceph_mount_info *mount;
    OK(ceph_create(&mount, NULL));
    OK(ceph_conf_read_file(mount, NULL));
    EXPECT(-ENOTCONN, ceph_mkdir(mount, "early", 0755));
    OK(ceph_mount(mount, NULL));
    EXPECT(-EISCONN, ceph_mount(mount, NULL));
    EXPECT(-EISCONN, ceph_release(mount));
    return mount;
}

/* Files, streams and users outlive the mount, and the mount keeps no pointer to a user or to replaced callbacks. */
static void lifetimes(void) {
    struct ceph_mount_info *mount = mount_home();
    UserPerm *user = ceph_userperm_new(0, 0, 0, NULL);
    Inode *top, *file;
    Fh *handle;
    struct ceph_dir_result *stream;
    struct ceph_statx attributes;
    char byte;
    mode_t *mask = calloc(1, sizeof *mask);
    struct ceph_client_callback_args *callbacks = calloc(1, sizeof *callbacks);
    *callbacks = (struct ceph_client_callback_args){.handle = mask, .umask_cb = strict_umask};
    ceph_ll_register_callbacks(mount, callbacks);
    free(callbacks);
    OK(ceph_ll_lookup_root(mount, &top));
    OK(ceph_ll_create(mount, top, "kept", 0600, O_RDWR, &file, &handle, &attributes, 0, 0, user));
    ceph_ll_register_callbacks(mount, &(struct ceph_client_callback_args){0});
    free(mask);
    OK(ceph_mkdir(mount, "kept-directory", 0700));
    OK(ceph_ll_opendir(mount, top, &stream, user));
    EXPECT(1, ceph_ll_put(mount, file));
    EXPECT(1, ceph_ll_write(mount, handle, 0, 1, "x"));
    struct dirent *entry = ceph_readdir(mount, stream);

    OK(ceph_unmount(mount));
    OK(strcmp(entry->d_name, "."));
    EXPECT(-ENOTCONN, ceph_ll_put(mount, top));
    EXPECT(-ENOTCONN, ceph_ll_read(mount, handle, 0, 1, &byte));
    OK(ceph_mount_perms_set(mount, user));
    ceph_userperm_destroy(user);

    /* A file of the earlier mount never names one of this mount. */
    OK(ceph_mount(mount, "/"));
    int descriptor = ceph_open(mount, "kept", O_RDWR, 0);
    EXPECT(-EBADF, ceph_ll_write(mount, handle, 0, 1, "y"));
    EXPECT(-EBADF, ceph_ll_close(mount, handle));
    EXPECT(1, ceph_read(mount, descriptor, &byte, 1, 0));
    EXPECT('x', byte);
    ceph_shutdown(mount);
    OK(ceph_closedir(NULL, stream));
}

static void options(void) {
    struct ceph_mount_info *mount;
    struct ceph_statx attributes;
    OK(ceph_create(&mount, NULL));
    OK(ceph_conf_read_file(mount, NULL));
    OK(ceph_conf_set(mount, "client_snapdir", ".snapshots"));
    OK(ceph_conf_set(mount, "client_mount_uid", "seven"));
    EXPECT(-EINVAL, ceph_mount(mount, NULL));
    OK(ceph_conf_set(mount, "client_mount_uid", "7"));
    OK(ceph_conf_set(mount, "client_mount_gid", "7"));
    OK(ceph_mount(mount, NULL));
    OK(ceph_statx(mount, ".snapshots", &attributes, 0, 0));
    EXPECT(-EACCES, ceph_mkdir(mount, "denied", 0755));
    ceph_shutdown(mount);
}

int main(void) {
    struct ceph_mount_info *mount = mount_home();
    mode_t mask = 027;
    struct ceph_client_callback_args callbacks = {.handle = &mask, .umask_cb = strict_umask};
    ceph_ll_register_callbacks(mount, &callbacks);
    uint32_t groups[] = {0};
    UserPerm *root = ceph_userperm_new(0, 0, 0, NULL), *other = ceph_userperm_new(7, 7, 0, NULL);
    UserPerm *member = ceph_userperm_new(7, 7, 1, groups);
    Inode *top, *file, *again, *link;
    Fh *handle, *second;
    struct ceph_statx attributes;
    char *buffer = malloc(4);

    OK(ceph_ll_lookup_root(mount, &top));
    EXPECT(-EACCES, ceph_ll_create(mount, top, "file", 0666, O_RDWR, &file, &handle, &attributes, 0, 0, other));
    OK(ceph_ll_create(mount, top, "file", 0666, O_RDWR, &file, &handle, &attributes, 0, 0, root));
    EXPECT(S_IFREG | 0640, attributes.stx_mode);
    vinodeno_t id = {{attributes.stx_ino}, {attributes.stx_dev}};
    EXPECT(4, ceph_ll_write(mount, handle, 2, 4, "data"));
    EXPECT(-EACCES, ceph_ll_open(mount, file, O_RDONLY, &second, other));
    OK(ceph_ll_open(mount, file, O_RDONLY, &second, member));
    EXPECT(4, ceph_ll_read(mount, second, 0, 4, buffer));
    OK(memcmp(buffer, "\0\0da", 4));
    EXPECT(-EINVAL, ceph_ll_read(mount, second, 0, 4, NULL));
    EXPECT(-EBADF, ceph_ll_write(mount, second, 0, 1, "x"));
    EXPECT(-EINVAL, ceph_ll_lookup(mount, top, NULL, &again, &attributes, 0, 0, root));
    OK(ceph_ll_lookup(mount, top, "file", &again, NULL, 0, 0, root));
    CHECK(again == file);
    OK(ceph_ll_put(mount, again));

    struct flock range = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = 10, .l_len = -4};
    OK(ceph_ll_setlk(mount, handle, &range, 1, 0));
    range = (struct flock){.l_type = F_RDLCK, .l_whence = SEEK_SET};
    EXPECT(-EAGAIN, ceph_ll_setlk(mount, second, &range, 2, 0));
    OK(ceph_ll_getlk(mount, second, &range, 2));
    CHECK(range.l_type == F_WRLCK && range.l_start == 6 && range.l_len == 4);
    OK(ceph_ll_close(mount, second));

    size_t size;
    OK(ceph_ll_setxattr(mount, file, "user.key", "value", 5, 0, root));
    EXPECT(5, ceph_ll_getxattr(mount, file, "user.key", NULL, 0, root));
    EXPECT(-ERANGE, ceph_ll_getxattr(mount, file, "user.key", buffer, 4, root));
    EXPECT(-ERANGE, ceph_ll_listxattr(mount, file, buffer, 4, &size, root));
    EXPECT(sizeof "user.key", size);
    OK(ceph_ll_symlink(mount, top, "link", "target", &link, NULL, 0, 0, root));
    EXPECT(4, ceph_ll_readlink(mount, link, buffer, 4, root));
    EXPECT(-ERANGE, ceph_get_default_data_pool_name(mount, buffer, 4));
    OK(ceph_ll_close(mount, handle));

    /* An unknown bit refuses the whole change. Samba sends the change and birth times with the others. */
    struct ceph_statx values = {.stx_mtime = {.tv_sec = 5}};
    EXPECT(-EOPNOTSUPP, ceph_ll_setattr(mount, file, &values, CEPH_SETATTR_SIZE | 1 << 10, root));
    OK(ceph_ll_setattr(mount, file, &values, CEPH_SETATTR_MTIME | CEPH_SETATTR_CTIME | CEPH_SETATTR_BTIME, root));
    OK(ceph_ll_getattr(mount, file, &attributes, 0, 0, root));
    CHECK(attributes.stx_size == 6 && attributes.stx_mtime.tv_sec == 5 && attributes.stx_btime.tv_sec > 5);

    /* A trailing slash names a directory. */
    EXPECT(-ENOTDIR, ceph_unlink(mount, "file/"));
    EXPECT(-ENOTDIR, ceph_rename(mount, "link", "file/"));
    EXPECT(-ENOTDIR, ceph_rename(mount, "file/", "moved"));
    OK(ceph_mkdir(mount, "directory/", 0755));
    OK(ceph_rename(mount, "directory/", "moved/"));
    OK(ceph_rmdir(mount, "moved/"));

    /* The library frees the inodes that are still referenced, and writes the data of the descriptor. */
    int descriptor = ceph_open(mount, "file", O_WRONLY | O_APPEND, 0);
    EXPECT(1, ceph_write(mount, descriptor, "!", 1, -1));
    ceph_shutdown(mount);

    /* Inode numbers and directory positions are valid in another mount. */
    mount = mount_home();
    OK(ceph_ll_lookup_vino(mount, id, &file));
    OK(ceph_ll_getattr(mount, file, &attributes, 0, 0, root));
    EXPECT(7, attributes.stx_size);
    struct ceph_dir_result *stream;
    struct dirent entry;
    OK(ceph_opendir(mount, "/", &stream));
    for (int index = 0; index < 3; index++) {
        EXPECT(1, ceph_readdirplus_r(mount, stream, &entry, &attributes, 0, 0, NULL));
    }
    EXPECT(entry.d_off, ceph_telldir(mount, stream));
    uint64_t fourth = ceph_readdir(mount, stream)->d_ino;
    ceph_seekdir(mount, stream, entry.d_off);
    EXPECT(fourth, ceph_readdir(mount, stream)->d_ino);
    errno = 0;
    while (ceph_readdir(mount, stream)) {}
    OK(errno);
    OK(ceph_closedir(mount, stream));
    id.ino.val += 1000000;
    EXPECT(-ESTALE, ceph_ll_lookup_vino(mount, id, &again));
    OK(ceph_unmount(mount));
    EXPECT(-ENOTCONN, ceph_unmount(mount));
    OK(ceph_release(mount));

    mount = mount_home();
    EXPECT(-EISCONN, ceph_mount_perms_set(mount, other));
    OK(ceph_unmount(mount));
    OK(ceph_mount_perms_set(mount, other));
    OK(ceph_mount(mount, "/"));
    EXPECT(-EACCES, ceph_mkdir(mount, "denied", 0755));
    OK(ceph_abort_conn(mount));
    OK(ceph_release(mount));
    ceph_userperm_destroy(root);
    ceph_userperm_destroy(other);
    ceph_userperm_destroy(member);
    free(buffer);
    lifetimes();
    options();
    puts("ok");
    return 0;
}
