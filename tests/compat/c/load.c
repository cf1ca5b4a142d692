/* A client that keeps one handle of a C library while it writes numbered blocks.
 *
 *   load rados|rbd|cephfs [COUNT]
 *
 * It uses the pool `demo`, the image `demo/held` or the file system `home`. It verifies the blocks of earlier runs,
 * prints a line, writes COUNT more blocks or until SIGTERM, and verifies all blocks. No call is retried.
 * The file LIBRARY.acknowledged in the working directory has one byte for each durable block.
 */
#include <cephfs/libcephfs.h>
#include <fcntl.h>
#include <limits.h>
#include <rados/librados.h>
#include <rbd/librbd.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include "expect.h"

/* Blocks are unaligned. In an image or a file they are STRIDE bytes apart, so that they keep creating objects. */
enum { BLOCK = 5000, STRIDE = 70001, BLOCKS_PER_OBJECT = 64, PAUSE_MICROSECONDS = 100000 };

static rados_t cluster;
static rados_ioctx_t pool;
static rbd_image_t image;
static struct ceph_mount_info *mount;
static int file;
static volatile sig_atomic_t stop_signal;

static void handle_signal(int number) { stop_signal = number; }

static void open_handles(const char *library) {
    if (!strcmp(library, "cephfs")) {
        OK(ceph_create(&mount, NULL));
        OK(ceph_conf_read_file(mount, NULL));
        OK(ceph_mount(mount, NULL));
        CHECK((file = ceph_open(mount, "held", O_CREAT | O_RDWR, 0644)) >= 0);
        return;
    }
    OK(rados_create(&cluster, NULL));
    OK(rados_conf_read_file(cluster, NULL));
    OK(rados_connect(cluster));
    OK(rados_ioctx_create(cluster, "demo", &pool));
    if (!strcmp(library, "rbd")) OK(rbd_open(pool, "held", &image, NULL));
    else OK(strcmp(library, "rados"));
}

static void close_handles(void) {
    if (mount) {
        OK(ceph_close(mount, file));
        OK(ceph_unmount(mount));
        OK(ceph_release(mount));
        return;
    }
    if (image) OK(rbd_close(image));
    rados_ioctx_destroy(pool);
    rados_shutdown(cluster);
}

static const char *content(long number) {
    static char block[BLOCK];
    unsigned seed = number;
    for (int at = 0; at < BLOCK; at++) block[at] = rand_r(&seed);
    return block;
}

static const char *object(long number) {
    static char name[32];
    snprintf(name, sizeof name, "held-%ld", number / BLOCKS_PER_OBJECT);
    return name;
}

static void store(long number) {
    if (mount) {
        EXPECT(BLOCK, ceph_write(mount, file, content(number), BLOCK, number * STRIDE));
        OK(ceph_fsync(mount, file, 0));
    } else if (image) {
        EXPECT(BLOCK, rbd_write(image, number * STRIDE, BLOCK, content(number)));
        OK(rbd_flush(image));
    } else {
        /* A resent append that is applied twice displaces the next block. */
        OK(rados_append(pool, object(number), content(number), BLOCK));
    }
}

static void verify(long number) {
    char found[BLOCK];
    if (mount) EXPECT(BLOCK, ceph_read(mount, file, found, BLOCK, number * STRIDE));
    else if (image) EXPECT(BLOCK, rbd_read(image, number * STRIDE, BLOCK, found));
    else EXPECT(BLOCK, rados_read(pool, object(number), found, BLOCK, number % BLOCKS_PER_OBJECT * BLOCK));
    if (memcmp(found, content(number), BLOCK)) {
        fprintf(stderr, "block %ld differs\n", number);
        _exit(1);
    }
}

int main(int argc, char **argv) {
    CHECK(argc == 2 || argc == 3);
    open_handles(argv[1]);
    char name[32];
    snprintf(name, sizeof name, "%s.acknowledged", argv[1]);
    int journal = open(name, O_CREAT | O_WRONLY, 0644);
    CHECK(journal >= 0);
    long count = lseek(journal, 0, SEEK_END), end = argc == 3 ? count + atol(argv[2]) : LONG_MAX;
    for (long number = 0; number < count; number++) verify(number);
    signal(SIGTERM, handle_signal);
    printf("lib%s verified %ld blocks\n", argv[1], count);
    OK(fflush(stdout));

    for (; count < end && !stop_signal; count++) {
        store(count);
        EXPECT(1, write(journal, ".", 1));
        verify(count);
        verify(count / 2);
        usleep(PAUSE_MICROSECONDS);
    }
    for (long number = 0; number < count; number++) verify(number);
    close_handles();
    return 0;
}
