"""The ranks of an MPI job write interleaved records of one file in four ways. Each rank then verifies all of them."""

import sys

from mpi4py import MPI

# The records share pages.
SIZE, COUNT = 4700, 8
WORLD = MPI.COMM_WORLD


def record(rank=WORLD.rank):
    return bytes([ord("A") + rank]) * SIZE


def set_own_view(file):
    file.Set_view(WORLD.rank * SIZE, MPI.BYTE, MPI.BYTE.Create_vector(COUNT, SIZE, WORLD.size * SIZE).Commit())


def at_offsets(file):
    for n in range(COUNT):
        file.Write_at((n * WORLD.size + WORLD.rank) * SIZE, record())


def strided(file):
    set_own_view(file)
    file.Write(record() * COUNT)


def collective(file):
    set_own_view(file)
    file.Write_all(record() * COUNT)


def shared_pointer(file):
    for _ in range(COUNT):
        file.Write_shared(record())


def write_and_verify(write, order):
    file = MPI.File.Open(WORLD, f"{sys.argv[1]}-{write.__name__}", MPI.MODE_CREATE | MPI.MODE_RDWR)
    write(file)
    file.Sync()
    WORLD.Barrier()
    file.Sync()
    file.Set_view()
    content = bytearray(file.Get_size())
    file.Read_at(0, content)
    file.Close()
    records = [content[start : start + SIZE] for start in range(0, len(content), SIZE)]
    expected = [record(rank) for rank in range(WORLD.size)] * COUNT
    assert order(records) == order(expected), f"{write.__name__}: {len(content)} bytes with {content.count(0)} zeros"


assert len(set(WORLD.allgather(MPI.Get_processor_name()))) == 2, "the ranks must run on two hosts"
for way in [at_offsets, strided, collective]:
    write_and_verify(way, list)
write_and_verify(shared_pointer, sorted)
