/* Checks the librados C API against the cluster in CEPH_CONF. Runs under valgrind, with either header. */
#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <rados/librados.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>

#include "expect.h"

static rados_t cluster;
static rados_ioctx_t io;
static sem_t event;

static int thread_count(void) {
    DIR *tasks = opendir("/proc/self/task");
    int count = -2;
    while (readdir(tasks))
        count++;
    closedir(tasks);
    return count;
}

static rados_t configured(void) {
    rados_t handle;
    OK(rados_create(&handle, NULL));
    OK(rados_conf_read_file(handle, NULL));
    return handle;
}

static int command(const char *json) {
    char *output, *status;
    size_t output_length, status_length;
    int result = rados_mon_command(cluster, &json, 1, NULL, 0, &output, &output_length, &status, &status_length);
    CHECK(result == 0 || status_length > 0);
    rados_buffer_free(output);
    rados_buffer_free(status);
    return result;
}

static rados_completion_t completion(rados_callback_t callback, void *argument) {
    rados_completion_t created;
    OK(rados_aio_create_completion2(argument, callback, &created));
    return created;
}

static int finish(rados_completion_t call) {
    OK(rados_aio_wait_for_complete_and_cb(call));
    int result = rados_aio_get_return_value(call);
    rados_aio_release(call);
    return result;
}

static void expect_data(const char *object, const char *expected) {
    char data[64];
    EXPECT(strlen(expected), rados_read(io, object, data, sizeof data, 0));
    OK(memcmp(data, expected, strlen(expected)));
}

static void configuration(void) {
    char value[8];
    const char *arguments[] = {"run", "--rados-osd-op-timeout=7", "fast"}, *others[3];
    rados_t handle = configured();
    OK(rados_conf_parse_argv_remainder(handle, 3, arguments, others));
    CHECK(others[0] == arguments[0] && others[1] == arguments[2] && !others[2]);
    EXPECT(-ENAMETOOLONG, rados_conf_get(handle, "rados osd op timeout", value, 1));
    OK(rados_conf_get(handle, "rados osd op timeout", value, 2));
    OK(strcmp(value, "7"));
    OK(rados_conf_set(handle, "err_to_stderr", "false"));
    EXPECT(-ENOENT, rados_conf_set(handle, "no_such_option", "1"));
    EXPECT(-EINVAL, rados_conf_set(handle, "rados_osd_op_timeout", "soon"));
    EXPECT(-ENOENT, rados_conf_read_file(handle, "/nonexistent/ceph.conf"));
    EXPECT(-ENOTCONN, rados_ioctx_create(handle, "test", &io));
    EXPECT(1, thread_count());
    OK(rados_conf_set(handle, "key", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="));
    EXPECT(-EACCES, rados_connect(handle));
    rados_shutdown(handle);
}

static void null_arguments(void) {
    char byte;
    EXPECT(-EINVAL, rados_create(NULL, NULL));
    EXPECT(-EINVAL, rados_connect(NULL));
    EXPECT(-EINVAL, rados_conf_set(cluster, NULL, NULL));
    EXPECT(-EINVAL, rados_ioctx_create(cluster, "c", NULL));
    EXPECT(-EINVAL, rados_write(NULL, "a", "x", 1, 0));
    EXPECT(-EINVAL, rados_write(io, NULL, "x", 1, 0));
    EXPECT(-EINVAL, rados_write(io, "a", NULL, 1, 0));
    EXPECT(-EINVAL, rados_read(io, "a", NULL, 1, 0));
    EXPECT(-EINVAL, rados_aio_read(io, "a", NULL, &byte, 1, 0));
    EXPECT(-EINVAL, rados_mon_command(cluster, NULL, 1, NULL, 0, NULL, NULL, NULL, NULL));
    EXPECT(-E2BIG, rados_write(io, "a", &byte, UINT_MAX, 0));
    rados_shutdown(NULL);
    rados_ioctx_destroy(NULL);
    rados_aio_release(NULL);
    rados_buffer_free(NULL);
    rados_write_op_remove(NULL);

    /* An invalid step must not let the valid ones run without it. */
    rados_write_op_t op = rados_create_write_op();
    rados_write_op_cmpxattr(op, NULL, LIBRADOS_CMPXATTR_OP_EQ, "", 0);
    rados_write_op_write_full(op, "x", 1);
    EXPECT(-EINVAL, rados_write_op_operate(op, io, "unguarded", NULL, 0));
    rados_release_write_op(op);
    EXPECT(-ENOENT, rados_stat(io, "unguarded", NULL, NULL));
}

/* The buffers are on the heap, so that valgrind sees a write past their end. */
static void short_buffers(void) {
    char *one = malloc(1), *id = malloc(37);
    OK(rados_write_full(io, "short", "data", 4));
    OK(rados_setxattr(io, "short", "name", "value", 5));
    EXPECT(1, rados_read(io, "short", one, 1, 0));
    EXPECT(-ERANGE, rados_getxattr(io, "short", "name", one, 1));
    EXPECT(-ERANGE, rados_exec(io, "short", "hello", "say_hello", NULL, 0, one, 1));
    EXPECT(-ERANGE, rados_ioctx_get_pool_name(io, one, 1));
    EXPECT(-ERANGE, rados_pool_reverse_lookup(cluster, rados_ioctx_get_id(io), one, 1));
    EXPECT(-ERANGE, rados_cluster_fsid(cluster, id, 36));
    EXPECT(36, rados_cluster_fsid(cluster, id, 37));
    EXPECT(rados_pool_list(cluster, NULL, 0), rados_pool_list(cluster, one, 1));
    EXPECT(0, *one);
    size_t length = 1;
    OK(rados_application_enable(io, "app", 0));
    EXPECT(-ERANGE, rados_application_list(io, one, &length));
    EXPECT(4, length);
    free(one);
    free(id);
}

static void objects(void) {
    char data[16];
    uint64_t size;
    OK(rados_write(io, "a", "hello", 5, 0));
    uint64_t version = rados_get_last_version(io);
    OK(rados_append(io, "a", "!?", 2));
    OK(rados_trunc(io, "a", 6));
    OK(rados_writesame(io, "a", "xy", 2, 4, 6));
    expect_data("a", "hello!xyxy");
    OK(rados_cmpext(io, "a", "ell", 3, 1));
    EXPECT(-4095 - 2, rados_cmpext(io, "a", "elk", 3, 1));
    EXPECT(-ENODATA, rados_getxattr(io, "a", "none", data, sizeof data));
    EXPECT(-EOPNOTSUPP, rados_exec(io, "a", "none", "none", NULL, 0, NULL, 0));
    OK(rados_write_full(io, "abc", "abc", 3));
    OK(rados_checksum(io, "abc", LIBRADOS_CHECKSUM_TYPE_XXHASH32, "\0\0\0\0", 4, 3, 0, 0, data, 8));
    OK(memcmp(data, "\1\0\0\0\xff\x53\xd1\x32", 8));

    const char *keys[] = {"k1", "k2"}, *values[] = {"1", ""};
    size_t lengths[] = {1, 0}, length;
    time_t written = 1234567890, modified;
    rados_write_op_t write = rados_create_write_op();
    rados_write_op_setxattr(write, "x", "5", 1);
    rados_write_op_omap_set(write, keys, values, lengths, 2);
    OK(rados_write_op_operate(write, io, "a", &written, 0));
    rados_write_op_assert_version(write, version);
    EXPECT(-ERANGE, rados_write_op_operate(write, io, "a", NULL, 0));
    rados_release_write_op(write);

    rados_omap_iter_t entries;
    unsigned char more;
    int status, greeting_status;
    char *key, *value, *greeting;
    rados_read_op_t read = rados_create_read_op();
    rados_read_op_cmpxattr(read, "x", LIBRADOS_CMPXATTR_OP_GT, "6", 1);
    rados_read_op_omap_cmp(read, "k1", LIBRADOS_CMPXATTR_OP_GT, "0", 1, NULL);
    rados_read_op_exec(read, "hello", "say_hello", "C", 1, &greeting, &length, &greeting_status);
    rados_read_op_omap_cmp(read, "k1", LIBRADOS_CMPXATTR_OP_EQ, "0", 1, &status);
    rados_read_op_set_flags(read, LIBRADOS_OP_FLAG_FAILOK);
    rados_read_op_stat(read, &size, &modified, NULL);
    rados_read_op_omap_get_vals2(read, NULL, "k", 1, &entries, &more, NULL);
    OK(rados_read_op_operate(read, io, "a", 0));
    rados_release_read_op(read);
    CHECK(size == 10 && modified == written && more && status == -ECANCELED && greeting_status == 0);
    CHECK(length == 9 && !memcmp(greeting, "Hello, C!", 9));
    rados_buffer_free(greeting);
    OK(rados_omap_get_next(entries, &key, &value, &length));
    CHECK(!strcmp(key, "k1") && length == 1 && *value == '1');
    OK(rados_omap_get_next(entries, &key, &value, &length));
    CHECK(!key && !value && !length);
    rados_omap_get_end(entries);
}

static void listing(void) {
    enum { COUNT = 20, SLICES = 3 };
    char name[16], seen[COUNT] = {0};
    rados_ioctx_set_namespace(io, "listed");
    for (int index = 0; index < COUNT; index++) {
        sprintf(name, "%d", index);
        OK(rados_write_full(io, name, NULL, 0));
    }
    rados_object_list_cursor begin = rados_object_list_begin(io), end = rados_object_list_end(io);
    rados_object_list_cursor at = rados_object_list_begin(io), stop = rados_object_list_begin(io);
    for (int slice = 0; slice < SLICES; slice++) {
        rados_object_list_slice(io, begin, end, slice, SLICES, &at, &stop);
        while (rados_object_list_cursor_cmp(io, at, stop) < 0) {
            rados_object_list_item items[2];
            int count = rados_object_list(io, at, stop, 2, NULL, 0, items, &at);
            CHECK(count >= 0);
            for (int index = 0; index < count; index++)
                seen[atoi(items[index].oid)]++;
            rados_object_list_free(count, items);
        }
    }
    CHECK(rados_object_list_is_end(io, at));
    rados_object_list_cursor all[] = {begin, end, at, stop};
    for (int index = 0; index < 4; index++)
        rados_object_list_cursor_free(io, all[index]);

    rados_list_ctx_t list;
    const char *entry;
    int result;
    OK(rados_nobjects_list_open(io, &list));
    while ((result = rados_nobjects_list_next(list, &entry, NULL, NULL)) == 0) {
        int number = atoi(entry);
        OK(rados_nobjects_list_get_cursor(list, &at));
        rados_nobjects_list_seek_cursor(list, at);
        rados_object_list_cursor_free(io, at);
        OK(rados_nobjects_list_next(list, &entry, NULL, NULL));
        EXPECT(number, atoi(entry));
        seen[number]++;
    }
    EXPECT(-ENOENT, result);
    rados_nobjects_list_close(list);
    for (int index = 0; index < COUNT; index++)
        EXPECT(2, seen[index]);
    rados_ioctx_set_namespace(io, NULL);
}

static void snapshots_and_locks(void) {
    rados_snap_t snapshot;
    OK(rados_write_full(io, "s", "old", 3));
    rados_completion_t call = completion(NULL, NULL);
    rados_aio_ioctx_selfmanaged_snap_create(io, &snapshot, call);
    OK(finish(call));
    OK(rados_ioctx_selfmanaged_snap_set_write_ctx(io, snapshot, &snapshot, 1));
    OK(rados_write_full(io, "s", "new", 3));
    rados_ioctx_snap_set_read(io, snapshot);
    expect_data("s", "old");
    EXPECT(-EROFS, rados_remove(io, "s"));
    rados_ioctx_snap_set_read(io, LIBRADOS_SNAP_HEAD);
    OK(rados_ioctx_selfmanaged_snap_rollback(io, "s", snapshot));
    expect_data("s", "old");

    char tag[8], clients[32], cookies[8], addresses[32];
    size_t sizes[] = {8, 1, 8, 32};
    int exclusive;
    OK(rados_lock_exclusive(io, "s", "lock", "one", "", NULL, 0));
    EXPECT(-EEXIST, rados_lock_exclusive(io, "s", "lock", "one", "", NULL, 0));
    EXPECT(-EBUSY, rados_lock_shared(io, "s", "lock", "two", "", "", NULL, 0));
    for (int attempt = 0; attempt < 2; attempt++)
        EXPECT(attempt ? 1 : -ERANGE, rados_list_lockers(io, "s", "lock", &exclusive, tag, &sizes[0], clients, &sizes[1],
                                                         cookies, &sizes[2], addresses, &sizes[3]));
    CHECK(exclusive);
    OK(rados_break_lock(io, "s", "lock", clients, cookies));
    EXPECT(-ENOENT, rados_unlock(io, "s", "lock", "one"));
}

static long next_callback;

static void in_order(rados_completion_t call, void *index) {
    OK(rados_aio_get_return_value(call));
    EXPECT(next_callback++, (long)index);
}

static void calls_the_library(rados_completion_t call, void *unused) {
    (void)unused;
    rados_aio_release(call);
    OK(rados_write_full(io, "from callback", "x", 1));
    rados_completion_t nested = completion(NULL, NULL);
    OK(rados_aio_remove(io, "from callback", nested));
    OK(rados_aio_flush(io));
    OK(finish(nested));
    sem_post(&event);
}

static void asynchronous_calls(void) {
    enum { COUNT = 200 };
    unsigned char data[COUNT];
    for (long index = 0; index < COUNT; index++) {
        char byte = (char)index;
        rados_completion_t call = completion(in_order, (void *)index);
        OK(rados_aio_append(io, "ordered", call, &byte, 1));
        rados_aio_release(call);
    }
    rados_completion_t read = completion(NULL, NULL);
    OK(rados_aio_read(io, "ordered", read, (char *)data, COUNT, 0));
    OK(rados_aio_flush(io));
    EXPECT(COUNT, next_callback);
    EXPECT(COUNT, finish(read));
    for (int index = 0; index < COUNT; index++)
        EXPECT(index, data[index]);
    OK(rados_aio_stat(io, "ordered", completion(calls_the_library, NULL), NULL, NULL));
    sem_wait(&event);
}

static void on_notify(void *unused, uint64_t id, uint64_t cookie, uint64_t notifier, void *data, size_t length) {
    (void)unused;
    EXPECT(rados_get_instance_id(cluster), notifier);
    if (length)
        OK(rados_notify_ack(io, "watched", id, cookie, data, (int)length));
}

static void on_watch_error(void *unused, uint64_t cookie, int error) {
    (void)unused;
    EXPECT(-ENOTCONN, error);
    EXPECT(-ENOTCONN, rados_watch_check(io, cookie));
    sem_post(&event);
}

static void watches(void) {
    uint64_t cookie;
    char *reply;
    size_t length, ack_count, timeout_count;
    struct notify_ack_t *acks;
    struct notify_timeout_t *timeouts;
    EXPECT(-ENOENT, rados_watch2(io, "watched", &cookie, on_notify, NULL, NULL));
    OK(rados_write_full(io, "watched", "", 0));
    OK(rados_watch3(io, "watched", &cookie, on_notify, on_watch_error, 30, NULL));
    CHECK(rados_watch_check(io, cookie) > 0);
    OK(rados_notify2(io, "watched", "ping", 4, 120000, &reply, &length));
    for (size_t cut = 0; cut < length; cut++)
        EXPECT(-EINVAL, rados_decode_notify_response(reply, cut, &acks, &ack_count, &timeouts, &timeout_count));
    OK(rados_decode_notify_response(reply, length, &acks, &ack_count, &timeouts, &timeout_count));
    CHECK(ack_count == 1 && !timeout_count && acks[0].cookie == cookie && !memcmp(acks[0].payload, "ping", 4));
    rados_free_notify_response(acks, ack_count, timeouts);
    rados_buffer_free(reply);
    OK(rados_notify_ack(io, "watched", 0, cookie, NULL, -7));
    EXPECT(-ETIMEDOUT, rados_notify2(io, "watched", NULL, 0, 100, NULL, NULL));
    OK(rados_remove(io, "watched"));
    sem_wait(&event);
    EXPECT(-ENOENT, rados_unwatch2(io, cookie));
    OK(rados_watch_flush(cluster));
}

static void count_call(rados_completion_t call, void *count) {
    (void)call;
    ++*(int *)count;
}

/* While the cluster is paused, no operation completes. */
static void cancellation_and_shutdown(void) {
    rados_t second = configured();
    rados_ioctx_t stalled;
    uint64_t cookie;
    int callbacks = 0;
    OK(rados_connect(second));
    OK(rados_ioctx_create(second, "c", &stalled));
    OK(rados_watch2(stalled, "a", &cookie, on_notify, NULL, NULL));
    OK(command("{\"prefix\": \"osd pause\"}"));
    OK(rados_wait_for_latest_osdmap(cluster));
    OK(rados_wait_for_latest_osdmap(second));

    char *buffer = malloc(4);
    rados_completion_t canceled = completion(count_call, &callbacks);
    OK(rados_aio_read(io, "a", canceled, buffer, 4, 0));
    EXPECT(-EBUSY, rados_aio_remove(io, "a", canceled));
    OK(rados_aio_cancel(io, canceled));
    free(buffer);
    EXPECT(-ECANCELED, finish(canceled));

    rados_completion_t write = completion(count_call, &callbacks), flush = completion(count_call, &callbacks);
    OK(rados_aio_write(stalled, "a", write, "x", 1, 0));
    OK(rados_aio_flush_async(stalled, flush));
    rados_shutdown(second);
    EXPECT(3, callbacks);
    EXPECT(-ESHUTDOWN, finish(write));
    EXPECT(-ESHUTDOWN, finish(flush));
    EXPECT(-ESHUTDOWN, rados_stat(stalled, "a", NULL, NULL));
    rados_ioctx_destroy(stalled);

    OK(command("{\"prefix\": \"osd unpause\"}"));
    expect_data("a", "hello!xyxy");
}

int main(void) {
    sem_init(&event, 0, 0);
    configuration();
    cluster = configured();
    OK(rados_connect(cluster));
    EXPECT(-EISCONN, rados_connect(cluster));
    OK(rados_pool_create(cluster, "c"));
    EXPECT(-EEXIST, rados_pool_create(cluster, "c"));
    OK(rados_ioctx_create(cluster, "c", &io));
    EXPECT(-EINVAL, command("status"));
    EXPECT(-EOPNOTSUPP, rados_cache_pin(io, "a"));

    null_arguments();
    short_buffers();
    objects();
    listing();
    snapshots_and_locks();
    asynchronous_calls();
    watches();
    cancellation_and_shutdown();

    OK(command("{\"prefix\": \"config set\", \"who\": \"mon\", \"name\": \"mon_allow_pool_delete\", \"value\": true}"));
    OK(rados_pool_delete(cluster, "c"));
    EXPECT(-ENOENT, rados_pool_lookup(cluster, "c"));
    rados_ioctx_destroy(io);
    rados_shutdown(cluster);
    puts("ok");
    return 0;
}
