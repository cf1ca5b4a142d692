/* Checks the librbd C API against the pool `test` of the cluster in CEPH_CONF. Runs under valgrind. */
#include <errno.h>
#include <rbd/librbd.h>
#include <semaphore.h>
#include <stdlib.h>

#include "expect.h"

enum { OBJECT = 1 << 16, SIZE = 4 * OBJECT };

static rados_t cluster;
static rados_ioctx_t io;
static rbd_image_t image;
static sem_t event;

static rbd_completion_t completion(rbd_callback_t callback, void *argument) {
    rbd_completion_t created;
    OK(rbd_aio_create_completion(argument, callback, &created));
    return created;
}

static ssize_t finish(rbd_completion_t call) {
    OK(rbd_aio_wait_for_complete(call));
    ssize_t result = rbd_aio_get_return_value(call);
    rbd_aio_release(call);
    return result;
}

static void null_arguments(void) {
    rbd_image_t other;
    int order = 0;
    char byte;
    EXPECT(-EINVAL, rbd_create(NULL, "b", 1, &order));
    EXPECT(-EINVAL, rbd_create(io, NULL, 1, &order));
    EXPECT(-EINVAL, rbd_create(io, "b", 1, NULL));
    EXPECT(-EINVAL, rbd_create4(io, "b", 1, NULL));
    EXPECT(-EINVAL, rbd_open(io, NULL, &other, NULL));
    EXPECT(-EINVAL, rbd_open(io, "a", NULL, NULL));
    EXPECT(-EINVAL, rbd_close(NULL));
    EXPECT(-EINVAL, rbd_aio_close(image, NULL));
    EXPECT(-EINVAL, rbd_read(NULL, 0, 1, &byte));
    EXPECT(-EINVAL, rbd_read(image, 0, 1, NULL));
    EXPECT(-EINVAL, rbd_write(image, 0, 1, NULL));
    EXPECT(-EINVAL, rbd_aio_read(image, 0, 1, &byte, NULL));
    EXPECT(-EINVAL, rbd_get_size(image, NULL));
    EXPECT(-EINVAL, rbd_list2(io, NULL, NULL));
    EXPECT(-EINVAL, rbd_diff_iterate(image, NULL, 0, 1, NULL, NULL));
    EXPECT(-E2BIG, rbd_write(image, 0, SIZE_MAX, &byte));
    EXPECT(-EOPNOTSUPP, rbd_trash_purge(io, 0, -0.5f));
    rbd_snap_list_end(NULL);
    rbd_image_spec_list_cleanup(NULL, 3);
    rbd_aio_release(NULL);
}

/* The buffers come from malloc, so that valgrind sees a write past their end. */
static void short_buffers(void) {
    char *one = malloc(1), *two = malloc(2);
    size_t size = 1;
    EXPECT(-ERANGE, rbd_list(io, one, &size));
    EXPECT(2, size);
    EXPECT(2, rbd_list(io, two, &size));
    EXPECT(-ERANGE, rbd_get_id(image, two, 2));
    OK(rbd_metadata_set(image, "k", "v"));
    size = 1;
    EXPECT(-ERANGE, rbd_metadata_get(image, "k", one, &size));
    OK(rbd_metadata_get(image, "k", two, &size));
    OK(strcmp(two, "v"));
    free(one);
    free(two);

    rbd_image_spec_t *specs = malloc(sizeof *specs);
    size = 0;
    EXPECT(-ERANGE, rbd_list2(io, specs, &size));
    OK(rbd_list2(io, specs, &size));
    OK(strcmp(specs->name, "a"));
    rbd_image_spec_list_cleanup(specs, size);
    free(specs);

    OK(rbd_snap_create(image, "s"));
    int capacity = 1;
    rbd_snap_info_t *snapshots = malloc(sizeof *snapshots);
    EXPECT(-ERANGE, rbd_snap_list(image, snapshots, &capacity));
    rbd_snap_list_end(snapshots);
    snapshots = realloc(snapshots, capacity * sizeof *snapshots);
    EXPECT(1, rbd_snap_list(image, snapshots, &capacity));
    EXPECT(SIZE, snapshots[0].size);
    rbd_snap_list_end(snapshots);
    free(snapshots);
}

/* Callbacks of an iteration may make blocking calls. */
static int read_extent(uint64_t offset, size_t length, int exists, void *total) {
    char byte;
    CHECK(exists && offset / OBJECT == (offset + length - 1) / OBJECT);
    EXPECT(1, rbd_read(image, offset, 1, &byte));
    *(size_t *)total += length;
    return offset >= OBJECT ? -9000 : 0;
}

static int count_holes(uint64_t offset, size_t length, const char *data, void *holes) {
    (void)offset;
    *(size_t *)holes += data ? 0 : length;
    return 0;
}

static void blocking_io(void) {
    char *text = calloc(1, 6);
    uint64_t mismatch = 0;
    EXPECT(6, rbd_writesame(image, OBJECT - 3, 6, "ab", 2, 0));
    EXPECT(-EINVAL, rbd_writesame(image, 0, 5, "ab", 2, 0));
    EXPECT(-EILSEQ, rbd_compare_and_write(image, OBJECT, 2, "bb", "XY", &mismatch, 0));
    EXPECT(OBJECT + 1, mismatch);
    EXPECT(2, rbd_compare_and_write(image, OBJECT, 2, "ba", "XY", &mismatch, 0));
    EXPECT(1, rbd_write_zeroes(image, OBJECT - 2, 1, RBD_WRITE_ZEROES_FLAG_THICK_PROVISION, 0));
    EXPECT(6, rbd_read(image, OBJECT - 3, 6, text));
    OK(memcmp(text, "a\0aXYb", 6));
    EXPECT(2, rbd_write(image, SIZE - 2, 3, "end"));
    EXPECT(2, rbd_read(image, SIZE - 2, 6, text));
    EXPECT(-EINVAL, rbd_write(image, UINT64_MAX, 3, "end"));
    free(text);

    size_t total = 0;
    EXPECT(-9000, rbd_diff_iterate2(image, NULL, 0, SIZE, 1, 1, read_extent, &total));
    EXPECT(2 * OBJECT, total);
    total = 0;
    OK(rbd_read_iterate2(image, 0, SIZE, count_holes, &total));
    EXPECT(OBJECT, total);
}

static int count_data(uint64_t offset, size_t length, int exists, void *total) {
    (void)offset;
    *(size_t *)total += exists ? length : 0;
    return 0;
}

/* Programs turn the option off in order to allocate an image with a pattern of zeros. */
static void zero_patterns(void) {
    int order = 16;
    OK(rbd_create(io, "thick", OBJECT, &order));
    EXPECT(-EEXIST, rbd_rename(io, "thick", "thick"));
    for (int allocates = 0; allocates <= 1; allocates++) {
        rbd_image_t thick;
        size_t total = 0;
        OK(rbd_open(io, "thick", &thick, NULL));
        EXPECT(OBJECT, rbd_writesame(thick, 0, OBJECT, "", 1, 0));
        OK(rbd_diff_iterate2(thick, NULL, 0, OBJECT, 1, 0, count_data, &total));
        EXPECT(allocates * OBJECT, total);
        OK(rbd_close(thick));
        OK(rados_conf_set(cluster, "rbd_discard_on_zeroed_write_same", allocates ? "true" : "false"));
    }
    OK(rbd_remove(io, "thick"));
}

static void release_and_post(rbd_completion_t call, void *result) {
    *(ssize_t *)result = rbd_aio_get_return_value(call);
    rbd_aio_release(call);
    sem_post(&event);
}

static void post(void *unused) {
    (void)unused;
    sem_post(&event);
}

static void asynchronous_calls(void) {
    char *head = malloc(2), *tail = malloc(3), byte;
    struct iovec input[] = {{"he", 2}, {NULL, 0}, {"llo", 3}}, output[] = {{tail, 3}, {head, 2}};
    ssize_t result = 1;
    OK(rbd_aio_writev(image, input, 3, 0, completion(release_and_post, &result)));
    sem_wait(&event);
    EXPECT(0, result);
    rbd_completion_t call = completion(NULL, &result), polled[2];
    EXPECT(-EINVAL, rbd_aio_readv(image, output, -1, 0, call));
    OK(rbd_aio_readv(image, output, 2, 0, call));
    EXPECT(5, finish(call));
    OK(memcmp(tail, "hel", 3) || memcmp(head, "lo", 2));
    free(head);
    free(tail);

    uint64_t watch;
    OK(rbd_update_watch(image, &watch, post, NULL));
    OK(rbd_resize(image, 2 * SIZE));
    sem_wait(&event);
    OK(rbd_update_unwatch(image, watch));

    int ends[2];
    OK(pipe(ends));
    EXPECT(-EBADF, rbd_set_image_notification(image, -1, EVENT_TYPE_PIPE));
    OK(rbd_set_image_notification(image, ends[1], EVENT_TYPE_PIPE));
    OK(rbd_aio_read(image, 2 * SIZE, 1, &byte, call = completion(NULL, &result)));
    EXPECT(1, read(ends[0], &byte, 1));
    EXPECT(1, rbd_poll_io_events(image, polled, 2));
    CHECK(polled[0] == call && rbd_aio_get_arg(call) == &result);
    EXPECT(-EINVAL, finish(call));
}

static int cancel(uint64_t done, uint64_t total, void *unused) {
    (void)unused;
    CHECK(done <= total);
    return -ECANCELED;
}

static void clones_and_copies(void) {
    int order = 0;
    rbd_image_t child;
    rbd_linked_image_spec_t parent, children[2];
    rbd_snap_spec_t snapshot;
    size_t count = 2;
    OK(rbd_clone(io, "a", "s", io, "b", RBD_FEATURE_LAYERING, &order));
    EXPECT(16, order);
    OK(rbd_open(io, "b", &child, NULL));
    OK(rbd_get_parent(child, &parent, &snapshot));
    OK(strcmp(parent.image_name, "a") || strcmp(parent.pool_namespace, "") || strcmp(snapshot.name, "s"));
    rbd_linked_image_spec_cleanup(&parent);
    rbd_snap_spec_cleanup(&snapshot);
    EXPECT(-ENOENT, rbd_get_parent(image, &parent, &snapshot));
    OK(rbd_list_children3(image, children, &count));
    CHECK(count == 1 && children[0].pool_id == rados_ioctx_get_id(io));
    rbd_linked_image_spec_list_cleanup(children, count);
    EXPECT(-EINVAL, rbd_copy2(image, child));
    EXPECT(-EINVAL, rbd_copy2(image, image));
    OK(rbd_close(child));
    OK(rbd_remove(io, "b"));

    rbd_image_options_t options;
    rbd_image_options_create(&options);
    EXPECT(-EINVAL, rbd_image_options_set_string(options, RBD_IMAGE_OPTION_ORDER, "12"));
    OK(rbd_image_options_set_uint64(options, RBD_IMAGE_OPTION_FORMAT, 1));
    EXPECT(-EOPNOTSUPP, rbd_copy3(image, io, "c", options));
    rbd_image_options_destroy(options);
    EXPECT(-ECANCELED, rbd_copy_with_progress(image, io, "c", cancel, NULL));
    char names[32];
    count = sizeof names;
    EXPECT(2, rbd_list(io, names, &count));
    EXPECT(sizeof names, count);
}

/* A limit of one request a second keeps reads in flight. */
static void closing_and_shutdown(void) {
    enum { COUNT = 64 };
    rbd_completion_t calls[COUNT];
    for (int index = 0; index < COUNT; index++)
        OK(rbd_aio_write(image, index * 4096, 1, "x", calls[index] = completion(NULL, NULL)));
    OK(rbd_close(image));
    for (int index = 0; index < COUNT; index++) {
        EXPECT(1, rbd_aio_is_complete(calls[index]));
        OK(finish(calls[index]));
    }

    OK(rbd_open(io, "a", &image, NULL));
    OK(rbd_metadata_set(image, "conf_rbd_qos_iops_limit", "1"));
    char *bytes = malloc(COUNT);
    for (int index = 0; index < COUNT; index++)
        OK(rbd_aio_read(image, 0, 1, bytes + index, calls[index] = completion(NULL, NULL)));
    rados_ioctx_destroy(io);
    rados_shutdown(cluster);
    free(bytes);
    EXPECT(-ESHUTDOWN, rbd_aio_get_return_value(calls[COUNT - 1]));
    for (int index = 0; index < COUNT; index++)
        finish(calls[index]);
    EXPECT(-ESHUTDOWN, rbd_write(image, 0, 1, "x"));
    EXPECT(-ESHUTDOWN, rbd_close(image));
}

int main(void) {
    int order = 16;
    sem_init(&event, 0, 0);
    OK(rados_create(&cluster, NULL));
    OK(rados_conf_read_file(cluster, NULL));
    OK(rados_connect(cluster));
    OK(rados_ioctx_create(cluster, "test", &io));
    OK(rbd_create(io, "a", SIZE, &order));
    OK(rbd_open(io, "a", &image, NULL));

    null_arguments();
    short_buffers();
    blocking_io();
    zero_patterns();
    asynchronous_calls();
    clones_and_copies();
    closing_and_shutdown();
    puts("ok");
    return 0;
}
