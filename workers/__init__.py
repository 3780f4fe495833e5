import gc

# The hot path creates no reference cycles. Python's default, a collection every few hundred objects, wastes a
# fifth of a worker's run time and a sixth of its startup. Cycles created elsewhere are still collected.
gc.set_threshold(50_000, 20, 50)

# glibc returns freed memory to the kernel beyond twice the largest block that was freed so far (mallopt(3),
# M_MMAP_THRESHOLD). Freeing a large one here spares each batch a page fault for every 4 KiB of its buffers.
bytes(8 << 20)
