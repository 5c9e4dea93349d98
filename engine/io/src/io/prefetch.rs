//! Hints that ask the CPU to load memory into its cache, without waiting for it.

const LINE_BYTES: usize = 64;

/// How far from a struct the memory is that one pass over many such structs loads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    Struct,
    /// What the struct points to.
    Parts,
    /// What its parts point to.
    Lists,
    /// What those lists point to.
    Items,
}

impl Depth {
    pub const ALL: [Depth; 4] = [Depth::Struct, Depth::Parts, Depth::Lists, Depth::Items];
}

/// Starts loading `value`.
#[inline]
pub fn prefetch<T: ?Sized>(value: &T) {
    prefetch_range(std::ptr::from_ref(value).cast(), size_of_val(value));
}

/// Starts loading the value of an `Rc` or `Arc`, and the reference counts that usually precede it.
#[inline]
pub fn prefetch_counted<T>(value: *const T) {
    let counts_bytes = 2 * size_of::<usize>();
    prefetch_range(value.cast::<u8>().wrapping_sub(counts_bytes), counts_bytes + size_of::<T>());
}

/// Starts loading the last two items, and the place of the next.
#[inline]
pub fn prefetch_end<T>(items: &[T]) {
    let last = &items[items.len().saturating_sub(2)..];
    if !last.is_empty() {
        prefetch_range(last.as_ptr().cast(), size_of_val(last) + size_of::<T>());
    }
}

/// The range need not be valid memory.
#[inline]
pub fn prefetch_range(start: *const u8, bytes: usize) {
    let end = start.wrapping_add(bytes);
    let mut line = start.wrapping_sub(start.addr() % LINE_BYTES);
    while line < end {
        // SAFETY: a prefetch never faults, and SSE belongs to every x86-64.
        #[cfg(target_arch = "x86_64")]
        unsafe {
            std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T1 }>(line.cast());
        }
        // SAFETY: a prefetch never faults, and changes no register.
        #[cfg(target_arch = "aarch64")]
        unsafe {
            std::arch::asm!("prfm pldl2keep, [{}]", in(reg) line, options(nostack, readonly, preserves_flags));
        }
        line = line.wrapping_add(LINE_BYTES);
    }
}
