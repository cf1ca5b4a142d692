/* The lifetimes of the handles and callbacks of librados and librbd. Runs under valgrind, which finds a freed one. */
#include <errno.h>
#include <rbd/librbd.h>
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>

#include "expect.h"

enum { SIZE = 1 << 20 };

static rados_t cluster;
static rados_ioctx_t io;
static sem_t entered, proceed, called;

static rados_ioctx_t context(void) {
    rados_ioctx_t created;
    OK(rados_ioctx_create(cluster, "test", &created));
    return created;
}

static rbd_image_t open_image(void) {
    rbd_image_t image;
    OK(rbd_open(io, "a", &image, NULL));
    return image;
}

static rados_completion_t object_call(rados_callback_t callback, void *argument) {
    rados_completion_t created;
    OK(rados_aio_create_completion2(argument, callback, &created));
    return created;
}

static rbd_completion_t image_call(rbd_callback_t callback, void *argument) {
    rbd_completion_t created;
    OK(rbd_aio_create_completion(argument, callback, &created));
    return created;
}

static void hold(rados_completion_t call, void *unused) {
    (void)unused;
    rados_aio_release(call);
    sem_post(&entered);
    sem_wait(&proceed);
}

/* Blocks the callback thread in the callback of another handle, until `proceed` is posted. */
static void block_callbacks(void) {
    OK(rados_aio_stat(io, "object", object_call(hold, NULL), NULL, NULL));
    sem_wait(&entered);
}

static void use_context(rados_completion_t call, void *destroyed) {
    rados_aio_release(call);
    OK(rados_stat(destroyed, "object", NULL, NULL));
    sem_post(&called);
}

static void use_image(rbd_completion_t call, void *image) {
    uint64_t size;
    OK(rbd_get_size(image, &size));
    EXPECT(SIZE, size);
    rbd_aio_release(call);
    sem_post(&called);
}

static void contexts(void) {
    block_callbacks();
    rados_ioctx_t own = context();
    rados_completion_t write = object_call(NULL, NULL);
    OK(rados_aio_write_full(own, "object", write, "x", 1));
    OK(rados_aio_flush(own));
    rados_aio_release(write);

    rados_snap_t snapshot;
    rbd_image_t image;
    OK(rados_aio_write_full(own, "object", object_call(use_context, own), "y", 1));
    OK(rados_aio_flush_async(own, object_call(use_context, own)));
    OK(rados_aio_notify(own, "object", object_call(use_context, own), NULL, 0, 1000, NULL, NULL));
    rados_aio_ioctx_selfmanaged_snap_create(own, &snapshot, object_call(use_context, own));
    OK(rbd_aio_open(own, "a", &image, NULL, image_call(use_context, own)));
    rados_ioctx_destroy(own);
    sem_post(&proceed);
    for (int count = 0; count < 5; count++)
        sem_wait(&called);
    OK(rbd_close(image));
}

/* Operations, iterators, listings and cursors outlive what they came from, or end while their call is in flight. */
static void operations_and_iterators(void) {
    rados_ioctx_t own = context();
    const char *key = "key", *value = "value";
    size_t length = 5;
    rados_completion_t call = object_call(NULL, NULL);
    rados_write_op_t write = rados_create_write_op();
    rados_write_op_omap_set(write, &key, &value, &length, 1);
    rados_write_op_setxattr(write, key, value, length);
    OK(rados_aio_write_op_operate(write, own, call, "object", NULL, 0));
    rados_release_write_op(write);
    rados_aio_release(call);

    rados_omap_iter_t entries, abandoned;
    rados_xattrs_iter_t xattrs;
    rados_read_op_t read = rados_create_read_op();
    rados_read_op_omap_get_vals2(read, "", "", 10, &entries, NULL, NULL);
    rados_read_op_omap_get_keys2(read, "", 10, &abandoned, NULL, NULL);
    rados_read_op_getxattrs(read, &xattrs, NULL);
    OK(rados_aio_read_op_operate(read, own, call = object_call(NULL, NULL), "object", 0));
    rados_release_read_op(read);
    rados_omap_get_end(abandoned);
    rados_list_ctx_t listing;
    rados_object_list_cursor cursor;
    OK(rados_nobjects_list_open(own, &listing));
    rados_ioctx_destroy(own);
    OK(rados_aio_wait_for_complete(call));
    rados_aio_release(call);

    char *found_key, *found_value;
    const char *name;
    OK(rados_omap_get_next(entries, &found_key, &found_value, &length));
    OK(strcmp(found_value, "value"));
    rados_omap_get_end(entries);
    OK(rados_getxattrs_next(xattrs, &name, &value, &length));
    OK(strcmp(name, "key"));
    rados_getxattrs_end(xattrs);
    OK(rados_nobjects_list_next(listing, &name, NULL, NULL));
    CHECK(strlen(name));
    OK(rados_nobjects_list_get_cursor(listing, &cursor));
    rados_nobjects_list_close(listing);
    OK(rados_object_list_is_end(io, cursor));
    rados_object_list_cursor_free(io, cursor);
}

static void notified(void *count, uint64_t id, uint64_t cookie, uint64_t notifier, void *data, size_t length) {
    (void)notifier, (void)data, (void)length;
    OK(rados_notify_ack(io, "object", id, cookie, NULL, 0));
    sem_post(&entered);
    usleep(100000);
    ++*(int *)count;
}

static void watch_lost(void *count, uint64_t cookie, int error) {
    (void)cookie, (void)error;
    sem_post(&entered);
    usleep(100000);
    ++*(int *)count;
}

static void updated(void *count) {
    sem_post(&entered);
    usleep(100000);
    ++*(int *)count;
}

static void logged(void *count, const char *line, const char *who, uint64_t seconds, uint64_t nanoseconds,
                   uint64_t sequence, const char *level, const char *message) {
    (void)line, (void)who, (void)seconds, (void)nanoseconds, (void)sequence, (void)level, (void)message;
    updated(count);
}

/* Frees the argument of a callback that must have returned, and must not run again. */
static void free_counted(int *count) {
    CHECK(*count > 0);
    free(count);
    while (!sem_trywait(&entered)) {}
}

static void subscriptions(void) {
    uint64_t cookie;
    for (int is_lost = 0; is_lost < 2; is_lost++) {
        int *count = calloc(1, sizeof *count);
        OK(rados_watch2(io, "object", &cookie, notified, watch_lost, count));
        OK(is_lost ? rados_remove(io, "object") : rados_notify2(io, "object", NULL, 0, 0, NULL, NULL));
        sem_wait(&entered);
        EXPECT(is_lost ? -ENOENT : 0, rados_unwatch2(io, cookie));
        OK(rados_watch_flush(cluster));
        free_counted(count);
    }
    OK(rados_write_full(io, "object", "x", 1));

    int *count = calloc(1, sizeof *count);
    OK(rados_monitor_log(cluster, "info", logged, count));
    const char *command = "{\"prefix\": \"log\", \"logtext\": [\"an entry\"]}";
    OK(rados_mon_command(cluster, &command, 1, NULL, 0, NULL, NULL, NULL, NULL));
    sem_wait(&entered);
    OK(rados_monitor_log(cluster, "info", NULL, NULL));
    free_counted(count);

    for (int closes = 0; closes < 2; closes++) {
        rbd_image_t image = open_image();
        OK(rbd_update_watch(image, &cookie, updated, count = calloc(1, sizeof *count)));
        OK(rbd_metadata_set(image, "key", "value"));
        sem_wait(&entered);
        OK(closes ? rbd_close(image) : rbd_update_unwatch(image, cookie));
        free_counted(count);
        OK(closes ? 0 : rbd_close(image));
    }
}

static void close_own_image(rbd_completion_t call, void *image) {
    OK(rbd_close(image));
    rbd_aio_release(call);
    sem_post(&called);
}

static void write_again(rbd_completion_t call, void *image) {
    usleep(100000);
    OK(rbd_aio_write(image, 0, 1, "x", image_call(use_image, image)));
    rbd_aio_release(call);
}

static void closing(void) {
    /* No function waits for the callback of another handle, or for one of its own that will not run. */
    uint64_t cookie;
    block_callbacks();
    rbd_image_t image = open_image();
    OK(rbd_update_watch(image, &cookie, updated, NULL));
    OK(rbd_metadata_set(image, "key", "other"));
    OK(rbd_update_unwatch(image, cookie));
    OK(rbd_update_watch(image, &cookie, updated, NULL));
    OK(rados_monitor_log(cluster, "info", logged, NULL));
    OK(rados_monitor_log(cluster, "info", NULL, NULL));
    rbd_completion_t call = image_call(NULL, NULL);
    OK(rbd_aio_write(image, 0, 1, "x", call));
    OK(rbd_close(image));
    rbd_aio_release(call);
    sem_post(&proceed);

    /* A close ends after the callbacks of its requests, also of those that a callback starts meanwhile. */
    for (int is_asynchronous = 0; is_asynchronous < 2; is_asynchronous++) {
        image = open_image();
        OK(rbd_aio_write(image, 0, 1, "x", image_call(write_again, image)));
        OK(rbd_aio_flush(image, image_call(use_image, image)));
        if (is_asynchronous) {
            OK(rbd_aio_close(image, call = image_call(NULL, NULL)));
            OK(rbd_aio_wait_for_complete(call));
            rbd_aio_release(call);
        } else {
            OK(rbd_close(image));
        }
        OK(sem_trywait(&called));
        OK(sem_trywait(&called));
    }

    /* A thread that blocks another handle's callback can close an image with a queued callback, if it does not wait. */
    block_callbacks();
    image = open_image();
    OK(rbd_aio_write(image, 0, 1, "x", image_call(use_image, image)));
    OK(rbd_aio_close(image, call = image_call(NULL, NULL)));
    sem_post(&proceed);
    OK(rbd_aio_wait_for_complete(call));
    rbd_aio_release(call);
    OK(sem_trywait(&called));

    /* A callback closes its image while the next one is queued. */
    block_callbacks();
    image = open_image();
    OK(rbd_aio_write(image, 0, 1, "x", image_call(close_own_image, image)));
    OK(rbd_aio_flush(image, image_call(use_image, image)));
    sem_post(&proceed);
    sem_wait(&called);
    sem_wait(&called);
}

static void release_call(rbd_completion_t call, void *unused) {
    (void)unused;
    rbd_aio_release(call);
}

static void events(void) {
    int descriptor = eventfd(0, 0);
    uint64_t signals;
    rbd_image_t image = open_image();
    OK(rbd_set_image_notification(image, descriptor, EVENT_TYPE_EVENTFD));
    OK(rbd_aio_write(image, 0, 1, "x", image_call(release_call, NULL)));
    EXPECT(sizeof signals, read(descriptor, &signals, sizeof signals));
    rbd_completion_t call = image_call(NULL, NULL), polled;
    OK(rbd_poll_io_events(image, &polled, 1));
    OK(rbd_aio_write(image, 0, 1, "x", call));
    close(descriptor);
    OK(rbd_close(image));
    rbd_aio_release(call);
}

static int close_once(rbd_image_t *image) {
    OK(*image ? rbd_close(*image) : 0);
    *image = NULL;
    return -ECANCELED;
}

static int on_progress(uint64_t done, uint64_t total, void *image) {
    (void)done, (void)total;
    return close_once(image);
}

static int on_extent(uint64_t offset, size_t length, int exists, void *image) {
    (void)offset, (void)length, (void)exists;
    return close_once(image);
}

static int on_data(uint64_t offset, size_t length, const char *data, void *image) {
    (void)offset, (void)length;
    int verdict = close_once(image);
    EXPECT('x', *data);
    return verdict;
}

/* A callback on the calling thread closes the image of the running call. */
static void iterations(void) {
    rbd_image_t image = open_image();
    EXPECT(-ECANCELED, rbd_read_iterate2(image, 0, SIZE, on_data, &image));
    image = open_image();
    EXPECT(-ECANCELED, rbd_diff_iterate2(image, NULL, 0, SIZE, 1, 0, on_extent, &image));
    rbd_image_options_t options;
    rbd_image_options_create(&options);
    image = open_image();
    int result = rbd_copy_with_progress3(image, io, "copy", options, on_progress, &image);
    CHECK(!image && (result == 0 || result == -ECANCELED));
    rbd_image_options_destroy(options);

    rbd_pool_stats_t stats;
    uint64_t images;
    rbd_pool_stats_create(&stats);
    OK(rbd_pool_stats_option_add_uint64(stats, RBD_POOL_STAT_OPTION_IMAGES, &images));
    OK(rbd_pool_stats_get(io, stats));
    rbd_pool_stats_destroy(stats);
}

/* The callbacks of aborted calls run before `rados_shutdown` returns, and the other handles outlive the cluster. */
static void shutdown_first(void) {
    rados_t copy;
    rados_list_ctx_t listing;
    const char *name;
    char buffer[64];
    OK(rados_create_with_context(&copy, rados_cct(cluster)));
    OK(rados_nobjects_list_open(io, &listing));
    rbd_image_t image = open_image(), closed = open_image();
    OK(rbd_aio_write(closed, 0, 1, "x", image_call(release_call, NULL)));
    OK(rbd_aio_close(closed, image_call(release_call, NULL)));
    rados_shutdown(cluster);
    EXPECT(-ESHUTDOWN, rados_nobjects_list_next(listing, &name, NULL, NULL));
    rados_nobjects_list_close(listing);
    OK(rados_conf_get(rados_ioctx_get_cluster(io), "client_mount_timeout", buffer, sizeof buffer));
    rados_ioctx_destroy(io);
    rbd_completion_t call = image_call(NULL, NULL);
    EXPECT(-ESHUTDOWN, rbd_aio_close(image, call));
    rbd_aio_release(call);
    OK(rados_conf_get(copy, "client_mount_timeout", buffer, sizeof buffer));
    rados_shutdown(copy);
}

int main(void) {
    int order = 16;
    /* A deadlock ends the program. */
    alarm(240);
    sem_init(&entered, 0, 0);
    sem_init(&proceed, 0, 0);
    sem_init(&called, 0, 0);
    OK(rados_create(&cluster, NULL));
    OK(rados_conf_read_file(cluster, NULL));
    OK(rados_connect(cluster));
    io = context();
    OK(rbd_create(io, "a", SIZE, &order));

    contexts();
    operations_and_iterators();
    subscriptions();
    closing();
    events();
    iterations();
    shutdown_first();
    puts("ok");
    return 0;
}
