//! Keeps the resident memory of the program close to the memory in use.

#![expect(unsafe_code, reason = "mimalloc and madvise have only C interfaces")]

use std::ffi::{c_int, c_void};

const MADV_NOHUGEPAGE: c_int = 15;

unsafe extern "C" {
    /// The signature in mimalloc 2, which numbers arenas from 1.
    fn mi_arena_area(arena: c_int, size: *mut usize) -> *mut c_void;
    fn madvise(start: *mut c_void, size: usize, advice: c_int) -> c_int;
}

/// Configures the allocator. Call it first in `main`.
pub fn configure() {
    // The first allocation creates the first arena.
    drop(std::hint::black_box(Box::new(0_u8)));
    avoid_huge_pages();
    rt::give_memory_back(|| {
        avoid_huge_pages();
        allocator::release();
    });
}

/// Disables huge pages for the arenas. Otherwise each thread's heap takes at least one huge page, and the kernel
/// refills released memory to form huge pages. mimalloc's own option disables them for the whole process, which
/// containers would inherit.
fn avoid_huge_pages() {
    for arena in 1.. {
        let mut size = 0;
        // SAFETY: it returns null for a number without an arena.
        let start = unsafe { mi_arena_area(arena, &raw mut size) };
        if start.is_null() {
            return;
        }
        // SAFETY: this advice changes no content. It fails only on kernels without huge pages.
        unsafe { madvise(start, size, MADV_NOHUGEPAGE) };
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_first_arena_holds_allocations() {
        let (value, mut size) = (Box::new(0_u8), 0);
        // SAFETY: as in `avoid_huge_pages`.
        let start = unsafe { super::mi_arena_area(1, &raw mut size) }.addr();
        assert!((start..start + size).contains(&(&raw const *value).addr()));
    }
}
