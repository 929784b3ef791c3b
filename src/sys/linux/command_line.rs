//! The command line of this process, which `ps` shows and `pgrep -f` matches.

use std::env;
use std::ffi::c_char;
use std::os::unix::ffi::OsStringExt as _;
use std::sync::OnceLock;

unsafe extern "C" {
    /// The first argument. Both glibc and musl have it.
    static program_invocation_name: *mut c_char;
}

/// Replaces the command line with as much of `words` as fits. Call it while there is only one thread. `env::args` is
/// of no use afterwards.
pub(crate) fn set<'a>(words: impl IntoIterator<Item = &'a [u8]>) {
    static LENGTH: OnceLock<usize> = OnceLock::new();
    // SAFETY: the C library sets the pointer before `main`, and nothing changes it.
    let start = unsafe { program_invocation_name }.cast::<u8>();
    let length = *LENGTH.get_or_init(|| {
        let line: Vec<_> = env::args_os().flat_map(|word| word.into_vec().into_iter().chain([0])).collect();
        // SAFETY: the kernel puts the arguments and the variables side by side, so a byte follows each that matches.
        let is_in_place = line.iter().enumerate().all(|(at, byte)| unsafe { *start.add(at) } == *byte);
        if is_in_place { line.len() } else { 0 }
    });

    let mut line = words.into_iter().collect::<Vec<_>>().join(&0);
    // Without a null in the last byte, the kernel would show the environment as well.
    line.truncate(length.saturating_sub(1));
    line.resize(length, 0);
    // SAFETY: these bytes are the arguments, which are writable, and which nothing borrows.
    unsafe { start.copy_from_nonoverlapping(line.as_ptr(), length) };
}
