"""Three processes transfer amounts in one SQLite database in WAL mode: PATH."""

import multiprocessing
import sqlite3
import sys


def connect():
    return sqlite3.connect(sys.argv[1], timeout=120, isolation_level=None)


def transfer(worker):
    database = connect()
    for number in range(25):
        database.execute("begin immediate")
        database.execute("update accounts set amount = amount - 1 where id = ?", [worker])
        database.execute("update accounts set amount = amount + 1 where id = ?", [number % 3])
        database.execute("insert into history values (randomblob(9000))")
        database.execute("commit")
        assert database.execute("select sum(amount) from accounts").fetchone() == (300,)
        if number % 10 == worker:
            database.execute("pragma wal_checkpoint(truncate)")
    database.close()


if __name__ == "__main__":
    database = connect()
    assert database.execute("pragma journal_mode = wal").fetchone() == ("wal",)
    database.executescript(
        "create table accounts (id, amount); insert into accounts values (0, 100), (1, 100), (2, 100);"
        "create table history (data);"
    )
    database.close()
    with multiprocessing.Pool(3) as pool:
        pool.map(transfer, range(3), chunksize=1)
    database = connect()
    assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
    assert database.execute("select count(*) from history").fetchone() == (75,)
