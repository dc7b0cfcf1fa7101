//! The system's allocator, until the process becomes a manager or runs a Compose command; then mimalloc.
//!
//! Those would spend a third of their time in glibc's allocator. Every other process of this binary is better off
//! with it, because mimalloc's heap would be many times the size of a shim.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, Ordering};

use mimalloc::MiMalloc;

/// Never cleared. The synchronization that passes a block to another thread also makes this flag visible to
/// that thread.
static USES_MIMALLOC: AtomicBool = AtomicBool::new(false);
/// Larger blocks stay with the system, which returns them to the kernel sooner.
const MAX_MIMALLOC_BYTES: usize = 1024;

/// The global allocator of the binary.
#[derive(Debug)]
pub struct Allocator;

/// Allocates small blocks with mimalloc from now on.
pub fn use_mimalloc() {
    USES_MIMALLOC.store(true, Ordering::Relaxed);
}

#[inline]
fn should_use_mimalloc(size: usize) -> bool {
    size <= MAX_MIMALLOC_BYTES && USES_MIMALLOC.load(Ordering::Relaxed)
}

#[inline]
fn is_from_mimalloc(block: *mut u8, layout: Layout) -> bool {
    // SAFETY: this looks the address up in mimalloc's page map, and accepts any pointer.
    should_use_mimalloc(layout.size())
        && unsafe { libmimalloc_sys::mi_any_heap_contains(block.cast()) }
}

// SAFETY: every call goes to one of two allocators, and a block goes back to the one that it came from.
unsafe impl GlobalAlloc for Allocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe {
            if should_use_mimalloc(layout.size()) {
                MiMalloc.alloc(layout)
            } else {
                System.alloc(layout)
            }
        }
    }

    #[inline(never)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe { System.alloc_zeroed(layout) }
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block is from the allocator that is called, with this layout.
        unsafe {
            if is_from_mimalloc(block, layout) {
                MiMalloc.dealloc(block, layout);
            } else {
                System.dealloc(block, layout);
            }
        }
    }

    #[inline(never)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as in `dealloc`. The caller guarantees that `size` is valid with this alignment, and the copy
        // stays within both blocks.
        unsafe {
            if !is_from_mimalloc(block, layout) {
                return System.realloc(block, layout, size);
            }
            let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                moved.copy_from_nonoverlapping(block, size.min(layout.size()));
                MiMalloc.dealloc(block, layout);
            }
            moved
        }
    }
}

#[test]
fn realloc_preserves_contents_across_allocators() {
    let layout = |size| Layout::from_size_align(size, 64).unwrap();
    // SAFETY: each block is used within its size, and passed back with its current layout.
    unsafe {
        let early = System.alloc(layout(8));
        use_mimalloc();
        for (mut block, is_late) in [(early, false), (Allocator.alloc(layout(8)), true)] {
            block.cast::<u64>().write(42);
            for (from, to, in_mimalloc) in
                [(8, 1024, is_late), (1024, 1025, false), (1025, 8, false)]
            {
                block = Allocator.realloc(block, layout(from), to);
                assert_eq!((block.cast::<u64>().read(), block.addr() % 64), (42, 0));
                assert_eq!(is_from_mimalloc(block, layout(to)), in_mimalloc);
            }
            Allocator.dealloc(block, layout(8));
        }
    }
}
