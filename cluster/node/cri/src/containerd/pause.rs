//! The program of a sandbox. It holds the pod's namespaces open, and as their first process it reaps orphaned
//! processes. It is a static program with two system calls, assembled here because an image with such a program cannot
//! always be pulled.

use crate::archive::{Content, ImageArchive, ImageFile};

/// Name of the image. The number increases when the program changes.
pub(super) const IMAGE: &str = "seaworthy.local/pause:1";

/// Address at which the program is loaded.
const BASE: u64 = 0x40_0000;
/// Sizes of an ELF file header and of a program header.
const HEAD_BYTES: u64 = 64;
const SEGMENT_BYTES: u64 = 56;

/// Signal action for SIGCHLD: ignore it, so that the kernel reaps exited children at once.
const IGNORE: [u64; 4] = [1, 0, 0, 0];

/// Returns the image for an architecture in the notation of registries, or `None` if there is no program for it.
pub(super) fn image(architecture: &str) -> Option<ImageArchive> {
    let (machine, code) = match architecture {
        "amd64" => (62, amd64()),
        "arm64" => (183, arm64()),
        _ => return None,
    };
    let program = ImageFile { path: "pause".to_owned(), mode: 0o755, content: Content::Bytes(elf(machine, &code)) };
    Some(ImageArchive {
        name: IMAGE.to_owned(),
        architecture: architecture.to_owned(),
        entrypoint: vec!["/pause".to_owned()],
        // As in upstream: a user and group that own no files.
        user: "65535:65535".to_owned(),
        environment: Vec::new(),
        files: vec![program],
    })
}

/// Returns the code, followed by [`IGNORE`].
fn amd64() -> Vec<u8> {
    let code: &[u8] = &[
        0xb8, 13, 0, 0, 0, // mov eax, 13 (rt_sigaction)
        0xbf, 17, 0, 0, 0, // mov edi, 17 (SIGCHLD)
        0x48, 0x8d, 0x35, 23, 0, 0, 0, // lea rsi, [rip + 23]
        0x31, 0xd2, // xor edx, edx
        0x41, 0xba, 8, 0, 0, 0, // mov r10d, 8
        0x0f, 0x05, // syscall
        0xb8, 34, 0, 0, 0, // mov eax, 34 (pause)
        0x0f, 0x05, // syscall
        0xeb, 0xf7, // jmp to the second mov eax
        0x90, 0x90, 0x90, 0x90, // up to a multiple of eight
    ];
    with_data(code.to_vec())
}

fn arm64() -> Vec<u8> {
    let set = |register: u32, value: u32| 0xd280_0000 | value << 5 | register;
    let call = 0xd400_0001;
    let code = [
        set(8, 134), // rt_sigaction
        set(0, 17),  // SIGCHLD
        // adr x1, 14 instructions on
        0x1000_0000 | (14 << 5) | 1,
        set(2, 0),
        set(3, 8),
        call,
        set(8, 73), // ppoll without files and without end
        set(0, 0),
        set(1, 0),
        set(2, 0),
        set(3, 0),
        set(4, 0),
        call,
        // b, seven instructions back
        0x1400_0000 | (-7_i32).cast_unsigned() & 0x03ff_ffff,
        // nop, up to a multiple of eight
        0xd503_201f,
        0xd503_201f,
    ];
    with_data(code.iter().flat_map(|instruction: &u32| instruction.to_le_bytes()).collect())
}

fn with_data(mut code: Vec<u8>) -> Vec<u8> {
    code.extend(IGNORE.iter().flat_map(|word| word.to_le_bytes()));
    code
}

/// Returns a static ELF program with a single segment, which starts with the code.
fn elf(machine: u16, code: &[u8]) -> Vec<u8> {
    let start = HEAD_BYTES + SEGMENT_BYTES;
    let length = start + code.len() as u64;
    let mut file = vec![0x7f, b'E', b'L', b'F', 2, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let halves = |file: &mut Vec<u8>, values: &[u16]| file.extend(values.iter().flat_map(|it| it.to_le_bytes()));
    let words = |file: &mut Vec<u8>, values: &[u32]| file.extend(values.iter().flat_map(|it| it.to_le_bytes()));
    let longs = |file: &mut Vec<u8>, values: &[u64]| file.extend(values.iter().flat_map(|it| it.to_le_bytes()));
    // An executable; version; entry point, program headers, no section headers; flags; sizes and counts of headers.
    halves(&mut file, &[2, machine]);
    words(&mut file, &[1]);
    longs(&mut file, &[BASE + start, HEAD_BYTES, 0]);
    words(&mut file, &[0]);
    halves(&mut file, &[HEAD_BYTES as u16, SEGMENT_BYTES as u16, 1, 64, 0, 0]);
    // Load the whole file as readable and executable.
    words(&mut file, &[1, 5]);
    longs(&mut file, &[0, BASE, BASE, length, length, 0x1_0000]);
    file.extend_from_slice(code);
    file
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_small_and_their_data_is_where_the_code_looks_for_it() {
        for (architecture, bytes) in [("amd64", 192), ("arm64", 216)] {
            let image = image(architecture).unwrap();
            let Content::Bytes(program) = &image.files[0].content else { panic!("it is a file") };
            assert_eq!(program.len(), bytes, "{architecture}");
            assert_eq!(program[bytes - 32], 1);
        }
        assert_eq!(image("s390x"), None);
    }
}
