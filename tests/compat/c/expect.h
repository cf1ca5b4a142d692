/* The assertions of the C tests. A failed one ends the program. */
#include <stdio.h>
#include <unistd.h>

#define EXPECT(expected, actual) expect(__LINE__, #actual, (long long)(expected), (long long)(actual))
#define OK(call) EXPECT(0, call)
#define CHECK(condition) EXPECT(1, !!(condition))

static void expect(int line, const char *text, long long expected, long long actual) {
    if (expected != actual) {
        fprintf(stderr, "line %d: %s is %lld, expected %lld\n", line, text, actual, expected);
        _exit(1);
    }
}
