"""An NFS 4.1 client (RFC 8881) with one open file. Like a hard mount, it retries and reclaims its state.

The kernel may have no NFS client, and libnfs does not reclaim.
"""

import io
import os
import socket
import struct
import time

from situations.checks import PATIENCE, expect

GETFH, LOCK, LOCKU, LOOKUP, OPEN, PUTFH, PUTROOTFH, WRITE = 10, 12, 14, 15, 18, 22, 24, 38
EXCHANGE_ID, CREATE_SESSION, SEQUENCE, RECLAIM_COMPLETE = 42, 43, 53, 58
DELAY, DENIED, GRACE, STALE_CLIENTID, BADSESSION = 10008, 10010, 10013, 10022, 10052
WRITE_LOCK, FILE_SYNC, WHOLE_FILE = 2, 2, struct.pack(">QQ", 0, (1 << 64) - 1)
LAST_FRAGMENT = 1 << 31
REPLY_SECONDS = 10


def numbers(*values):
    return struct.pack(f">{len(values)}I", *values)


def opaque(data):
    return numbers(len(data)) + data + bytes(-len(data) % 4)


class Reply(io.BytesIO):
    def number(self):
        return int.from_bytes(self.read(4), "big")

    def opaque(self):
        length = self.number()
        return self.read(length + -length % 4)[:length]


class Client:
    def __init__(self, name, address, path):
        self._name, self._address, self._verifier = name.encode(), address, os.urandom(8)
        self._stream = self._session = self._server = self._open = self._lock = None
        self.reclaims = 0
        self._start_session()
        steps = [numbers(LOOKUP) + opaque(name.encode()) for name in path.split("/")]
        self._handle = self._succeed(lambda: [numbers(PUTROOTFH), *steps, numbers(GETFH)]).opaque()
        self._open = self._succeed(lambda: self._open_request(numbers(4))).read(16)

    def _receive(self, length):
        if len(data := self._stream.read(length)) < length:
            raise ConnectionError("the server has closed the connection")
        return data

    def _exchange(self, call):
        if not self._stream:
            self._stream = socket.create_connection((self._address, 2049), REPLY_SECONDS).makefile("rwb")
        self._stream.write(numbers(LAST_FRAGMENT | len(call)) + call)
        self._stream.flush()
        record, mark = b"", 0
        while not mark & LAST_FRAGMENT:
            mark = int.from_bytes(self._receive(4), "big")
            record += self._receive(mark & ~LAST_FRAGMENT)
        return record

    def _compound(self, operations):
        """Returns the status, the last operation that ran, and its result. Only SEQUENCE may have one before it."""
        credential = numbers(1) + opaque(numbers(0) + opaque(self._name) + numbers(0, 0, 0))
        call = os.urandom(4) + numbers(0, 2, 100003, 4, 1) + credential + numbers(0, 0)
        call += numbers(0, 1, len(operations)) + b"".join(operations)
        deadline = time.monotonic() + 2 * PATIENCE
        while True:
            try:
                record = self._exchange(call)
                break
            except OSError as error:
                expect(time.monotonic() < deadline, f"no NFS server replies: {error}")
                self._stream = None
                time.sleep(0.3)
        expect(record[:24] == call[:4] + numbers(1, 0, 0, 0, 0), f"the call was refused: {record[:32].hex()}")
        reply = Reply(record[24:])
        status, _tag, last = reply.number(), reply.opaque(), None
        for _ in range(reply.number()):
            last, result = reply.number(), reply.number()
            reply.read(36 if (last, result) == (SEQUENCE, 0) else 0)
        return status, last, reply

    def _in_session(self, operations):
        while True:
            sequence = numbers(SEQUENCE) + self._session + numbers(self._sequence, 0, 0, 1)
            status, last, reply = self._compound([sequence, *operations])
            self._sequence += last != SEQUENCE
            if status != DELAY:
                return status, reply
            time.sleep(0.3)

    def _start_session(self):
        """Reclaims what this client has held. A refusal is a lost lock."""
        status, _, reply = self._compound(
            [numbers(EXCHANGE_ID) + self._verifier + opaque(self._name) + numbers(0, 0, 0)]
        )
        expect(status == 0, f"EXCHANGE_ID failed with {status}")
        self._client_id, sequence = reply.read(8), reply.number()
        reply.read(16)
        server = reply.opaque(), reply.opaque()
        expect(self._server in (None, server), f"the server's owner and scope were {self._server}, and are {server}")
        self._server, channel = server, numbers(0, 1 << 17, 1 << 17, 1 << 16, 16, 1, 0)
        request = numbers(CREATE_SESSION) + self._client_id + numbers(sequence, 0) + 2 * channel + numbers(0, 1, 0)
        status, _, reply = self._compound([request])
        expect(status == 0, f"CREATE_SESSION failed with {status}")
        self._session, self._sequence = reply.read(16), 1

        def reclaim(what, operations):
            status, reply = self._in_session(operations)
            expect(status == 0, f"{self._name} cannot reclaim {what}: status {status}")
            return reply.read(16)

        if self._open:
            self._open = reclaim("its open file", self._open_request(numbers(1, 0)))
        if self._lock:
            self._lock = reclaim("its lock", self._lock_request(1))
            self.reclaims += 1
        reclaim("to the end", [numbers(RECLAIM_COMPLETE, 0)])

    def _call(self, operations):
        """`operations` is a function, because a reclaim changes the state ids."""
        while (outcome := self._in_session(operations()))[0] in (BADSESSION, STALE_CLIENTID):
            self._start_session()
        return outcome

    def _succeed(self, operations):
        deadline = time.monotonic() + PATIENCE
        while (outcome := self._call(operations))[0] == GRACE and time.monotonic() < deadline:
            time.sleep(0.3)
        expect(outcome[0] == 0, f"a request of {self._name} failed with {outcome[0]}")
        return outcome[1]

    def _on_file(self, operation):
        return [numbers(PUTFH) + opaque(self._handle), operation]

    def _open_request(self, claim):
        """For reading and writing, without a delegation."""
        return self._on_file(numbers(OPEN, 0, 0x403, 0) + self._client_id + opaque(b"open") + numbers(0) + claim)

    def _lock_request(self, is_reclaim):
        owner = numbers(1, 0) + self._open + numbers(0) + self._client_id + opaque(b"lock")
        return self._on_file(numbers(LOCK, WRITE_LOCK, is_reclaim) + WHOLE_FILE + owner)

    def try_lock(self):
        status, reply = self._call(lambda: self._lock_request(0))
        expect(status in (0, DENIED, GRACE), f"LOCK failed with {status}")
        if status == 0:
            self._lock = reply.read(16)
        return status == 0

    def unlock(self):
        self._succeed(lambda: self._on_file(numbers(LOCKU, WRITE_LOCK, 0) + self._lock + WHOLE_FILE))
        self._lock = None

    def write(self, offset, data):
        """A durable write under the lock."""
        arguments = struct.pack(">QI", offset, FILE_SYNC) + opaque(data)
        written = self._succeed(lambda: self._on_file(numbers(WRITE) + self._lock + arguments)).number()
        expect(written == len(data), f"only {written} of {len(data)} bytes were written")
