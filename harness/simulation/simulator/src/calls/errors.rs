//! The errors with which Linux refuses calls.

use std::io;

/// An error of a system call or of a name lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Errno {
    /// The name in the manual pages, such as `EIO`.
    pub name: &'static str,
    /// `None` for an error of `getaddrinfo`.
    number: Option<i32>,
}

macro_rules! errors {
    ($($name:ident = $number:literal,)*) => {
        $(pub(super) const $name: Errno = Errno { name: stringify!($name), number: Some($number) };)*
    };
}

errors! {
    EPERM = 1,
    EIO = 5,
    ENOMEM = 12,
    EACCES = 13,
    EMFILE = 24,
    ENOSPC = 28,
    EROFS = 30,
    EPIPE = 32,
    ENOLCK = 37,
    EADDRINUSE = 98,
    EADDRNOTAVAIL = 99,
    ENETUNREACH = 101,
    ECONNABORTED = 103,
    ECONNRESET = 104,
    ENOBUFS = 105,
    ENOTCONN = 107,
    ETIMEDOUT = 110,
    ECONNREFUSED = 111,
    EHOSTUNREACH = 113,
    EDQUOT = 122,
}

pub(super) const EAI_AGAIN: Errno = Errno { name: "EAI_AGAIN", number: None };

impl From<Errno> for io::Error {
    fn from(errno: Errno) -> Self {
        match errno.number {
            Some(number) => io::Error::from_raw_os_error(number),
            None => io::Error::other("failed to lookup address information: Temporary failure in name resolution"),
        }
    }
}
