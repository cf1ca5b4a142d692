"""Delivers the results of native calls to an event loop.

The library's threads never run Python code. They put a token in an inbox, whose descriptor the loop watches.
"""

import asyncio
import itertools
from typing import Any

from ika._native import Call, Inbox


class _Dispatcher:
    """Exists while its loop has calls in flight."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.inbox = Inbox()
        self.waiters: dict[int, asyncio.Future[None]] = {}
        loop.add_reader(self.inbox.fileno(), self.wake)

    def wake(self) -> None:
        for token in self.inbox.take():
            waiter = self.waiters.get(token)
            if waiter is not None and not waiter.done():
                waiter.set_result(None)


_dispatchers: dict[asyncio.AbstractEventLoop, _Dispatcher] = {}
_tokens = itertools.count()


async def run(call: Call) -> Any:
    """Starts a call and returns its result. Cancellation drops the call."""
    loop, token = asyncio.get_running_loop(), next(_tokens)
    dispatcher = _dispatchers.get(loop) or _dispatchers.setdefault(loop, _Dispatcher(loop))
    dispatcher.waiters[token] = loop.create_future()
    try:
        call.start(dispatcher.inbox, token)
        await dispatcher.waiters[token]
        return call.result()
    finally:
        call.cancel()
        del dispatcher.waiters[token]
        if not dispatcher.waiters:
            del _dispatchers[loop]
            loop.remove_reader(dispatcher.inbox.fileno())


async def ready(value: object) -> object:
    """Returns a value that needs no request."""
    return value
