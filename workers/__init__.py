import gc

# Nothing on the hot path makes cycles, so looking for them after every few hundred objects, as Python does by
# default, is a fifth of a worker's time for nothing, and a sixth of its start. What does make some is still
# collected.
gc.set_threshold(50_000, 20, 50)

# glibc returns freed memory to the kernel beyond twice the largest block that was freed so far (mallopt(3),
# M_MMAP_THRESHOLD). Freeing a large one here spares each batch a page fault for every 4 KiB of its buffers.
bytes(8 << 20)
