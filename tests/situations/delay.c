/* Delays packets, because not every kernel has netem. Usage: delay DEVICE MICROSECONDS
 *
 * It creates a TUN device, prints a line, and writes each packet back after the delay. The kernel's large segments stay
 * whole, so that a fast link costs little CPU time. */

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000

struct packet {
    struct packet *next;
    int64_t due;
    size_t length;
    char bytes[];
};

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * (int64_t)SECOND + time.tv_nsec;
}

int main(int count, char **words) {
    if (count != 3 || strlen(words[1]) >= IFNAMSIZ) errx(2, "usage: delay DEVICE MICROSECONDS");
    int64_t delay = atoll(words[2]) * 1000;
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR};
    strcpy(request.ifr_name, words[1]);
    struct pollfd device = {.fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK), .events = POLLIN};
    if (device.fd < 0 || ioctl(device.fd, TUNSETIFF, &request) || ioctl(device.fd, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4))
        err(1, "cannot create %s", words[1]);
    if (prctl(PR_SET_TIMERSLACK, 1000)) err(1, "cannot shorten the timer slack");
    puts("ready");
    fflush(stdout);

    static char buffer[1 << 17];
    struct packet *first = NULL, **end = &first;
    for (;;) {
        while (first && first->due <= now()) {
            struct packet *packet = first;
            if (write(device.fd, packet->bytes, packet->length) < 0) warn("cannot forward a packet");
            if (!(first = packet->next)) end = &first;
            free(packet);
        }
        ssize_t length = read(device.fd, buffer, sizeof buffer);
        if (length > 0) {
            struct packet *packet = malloc(sizeof *packet + length);
            if (!packet) err(1, "cannot hold a packet");
            *packet = (struct packet){.due = now() + delay, .length = length};
            memcpy(packet->bytes, buffer, length);
            *end = packet;
            end = &packet->next;
            continue;
        }
        if (errno != EAGAIN) err(1, "cannot read a packet");
        int64_t left = first ? first->due - now() : SECOND;
        if (left > 0) ppoll(&device, 1, &(struct timespec){left / SECOND, left % SECOND}, NULL);
    }
}
