/* The inode interface of libcephfs, with short buffers, null arguments and a shutdown with files still open. */
#include <cephfs/libcephfs.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define EXPECT(call, expected)                                                       \
    do {                                                                             \
        long result = (long)(call);                                                  \
        if (result != (long)(expected)) {                                            \
            fprintf(stderr, "line %d: %s returned %ld\n", __LINE__, #call, result);  \
            exit(1);                                                                 \
        }                                                                            \
    } while (0)

static mode_t strict_umask(void *handle) { return *(mode_t *)handle; }

static struct ceph_mount_info *mount_home(void) {
    struct ceph_mount_info *mount;
    EXPECT(ceph_create(&mount, NULL), 0);
    EXPECT(ceph_conf_read_file(mount, NULL), 0);
    EXPECT(ceph_mkdir(mount, "early", 0755), -ENOTCONN);
    EXPECT(ceph_mount(mount, NULL), 0);
    EXPECT(ceph_mount(mount, NULL), -EISCONN);
    EXPECT(ceph_release(mount), -EISCONN);
    return mount;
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

    EXPECT(ceph_ll_lookup_root(mount, &top), 0);
    EXPECT(ceph_ll_create(mount, top, "file", 0666, O_RDWR, &file, &handle, &attributes, 0, 0, other), -EACCES);
    EXPECT(ceph_ll_create(mount, top, "file", 0666, O_RDWR, &file, &handle, &attributes, 0, 0, root), 0);
    EXPECT(attributes.stx_mode, S_IFREG | 0640);
    vinodeno_t id = {{attributes.stx_ino}, {attributes.stx_dev}};
    EXPECT(ceph_ll_write(mount, handle, 2, 4, "data"), 4);
    EXPECT(ceph_ll_open(mount, file, O_RDONLY, &second, other), -EACCES);
    EXPECT(ceph_ll_open(mount, file, O_RDONLY, &second, member), 0);
    EXPECT(ceph_ll_read(mount, second, 0, 4, buffer), 4);
    EXPECT(memcmp(buffer, "\0\0da", 4), 0);
    EXPECT(ceph_ll_read(mount, second, 0, 4, NULL), -EINVAL);
    EXPECT(ceph_ll_write(mount, second, 0, 1, "x"), -EBADF);
    EXPECT(ceph_ll_lookup(mount, top, NULL, &again, &attributes, 0, 0, root), -EINVAL);
    EXPECT(ceph_ll_lookup(mount, top, "file", &again, NULL, 0, 0, root), 0);
    EXPECT(again == file, 1);
    EXPECT(ceph_ll_put(mount, again), 0);

    struct flock range = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = 10, .l_len = -4};
    EXPECT(ceph_ll_setlk(mount, handle, &range, 1, 0), 0);
    range = (struct flock){.l_type = F_RDLCK, .l_whence = SEEK_SET};
    EXPECT(ceph_ll_setlk(mount, second, &range, 2, 0), -EAGAIN);
    EXPECT(ceph_ll_getlk(mount, second, &range, 2), 0);
    EXPECT(range.l_type == F_WRLCK && range.l_start == 6 && range.l_len == 4, 1);
    EXPECT(ceph_ll_close(mount, second), 0);

    size_t size;
    EXPECT(ceph_ll_setxattr(mount, file, "user.key", "value", 5, 0, root), 0);
    EXPECT(ceph_ll_getxattr(mount, file, "user.key", NULL, 0, root), 5);
    EXPECT(ceph_ll_getxattr(mount, file, "user.key", buffer, 4, root), -ERANGE);
    EXPECT(ceph_ll_listxattr(mount, file, buffer, 4, &size, root), -ERANGE);
    EXPECT(size, sizeof "user.key");
    EXPECT(ceph_ll_symlink(mount, top, "link", "target", &link, NULL, 0, 0, root), 0);
    EXPECT(ceph_ll_readlink(mount, link, buffer, 4, root), 4);
    EXPECT(ceph_get_default_data_pool_name(mount, buffer, 4), -ERANGE);
    EXPECT(ceph_ll_close(mount, handle), 0);

    /* The library frees the inodes that are still referenced, and writes the data of the descriptor. */
    int descriptor = ceph_open(mount, "file", O_WRONLY | O_APPEND, 0);
    EXPECT(ceph_write(mount, descriptor, "!", 1, -1), 1);
    ceph_shutdown(mount);

    /* Inode numbers and directory positions are valid in another mount. */
    mount = mount_home();
    EXPECT(ceph_ll_lookup_vino(mount, id, &file), 0);
    EXPECT(ceph_ll_getattr(mount, file, &attributes, 0, 0, root), 0);
    EXPECT(attributes.stx_size, 7);
    struct ceph_dir_result *stream;
    struct dirent entry;
    EXPECT(ceph_opendir(mount, "/", &stream), 0);
    for (int index = 0; index < 3; index++) {
        EXPECT(ceph_readdirplus_r(mount, stream, &entry, &attributes, 0, 0, NULL), 1);
    }
    EXPECT(ceph_telldir(mount, stream), entry.d_off);
    uint64_t fourth = ceph_readdir(mount, stream)->d_ino;
    ceph_seekdir(mount, stream, entry.d_off);
    EXPECT(ceph_readdir(mount, stream)->d_ino, fourth);
    errno = 0;
    while (ceph_readdir(mount, stream)) {}
    EXPECT(errno, 0);
    EXPECT(ceph_closedir(mount, stream), 0);
    id.ino.val += 1000000;
    EXPECT(ceph_ll_lookup_vino(mount, id, &again), -ESTALE);
    EXPECT(ceph_unmount(mount), 0);
    EXPECT(ceph_unmount(mount), -ENOTCONN);
    EXPECT(ceph_release(mount), 0);

    mount = mount_home();
    EXPECT(ceph_abort_conn(mount), 0);
    EXPECT(ceph_release(mount), 0);
    ceph_userperm_destroy(root);
    ceph_userperm_destroy(other);
    ceph_userperm_destroy(member);
    free(buffer);
    puts("ok");
    return 0;
}
