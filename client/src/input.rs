//! Reads the files that operators supply: with a size limit, and with the file's name in every error.

use std::{
    fmt::Display,
    fs::File,
    io::{self, BufRead, Read},
    path::Path,
};

use types::{Error, Result, decode_text};

/// The largest input that is read, in bytes. It equals the largest input of a monitor command.
pub const INPUT_BYTES_MAX: usize = 16 << 20;
const PEM_BEGIN: &[u8] = b"-----BEGIN ";

/// Reads a text file in UTF-8, or in UTF-16 with a byte-order mark (BOM). The result has no BOM, and LF line ends.
///
/// ```
/// let error = client::read_text_file("missing.toml".as_ref()).unwrap_err();
/// assert_eq!(error.kind, client::ErrorKind::NotFound);
/// ```
///
/// # Errors
/// `NotFound` if the file does not exist. `Invalid` if it is unreadable, is not text, or exceeds [`INPUT_BYTES_MAX`].
pub fn read_text_file(path: &Path) -> Result<String> {
    decode(&read_file(path)?, path.display())
}

/// Reads a text file as [`read_text_file`] does, or standard input if the path is `-`.
pub fn read_text_input(path: &Path) -> Result<String> {
    if path == Path::new("-") { decode(&read_input(path)?, "standard input") } else { read_text_file(path) }
}

/// Reads a PEM file of certificates or a private key. The result has no BOM, and LF line ends.
///
/// # Errors
/// Those of [`read_text_file`]. For a binary format, the error has the `openssl` command that converts the file.
pub fn read_pem_file(path: &Path) -> Result<String> {
    decode_pem(&read_file(path)?, path.display())
}

/// Reads PEM text from standard input if the path is `-`, and otherwise with [`read_pem_file`].
pub fn read_pem_input(path: &Path) -> Result<String> {
    if path == Path::new("-") { decode_pem(&read_input(path)?, "standard input") } else { read_pem_file(path) }
}

/// Reads a file, or standard input if the path is `-`, without decoding it. The limit is [`INPUT_BYTES_MAX`].
pub fn read_input(path: &Path) -> Result<Vec<u8>> {
    if path == Path::new("-") { read_bounded(io::stdin().lock(), "standard input") } else { read_file(path) }
}

/// Reads the first line of a text, without its line end. For UTF-8 it returns as soon as a line feed arrives.
///
/// ```
/// assert_eq!(client::read_text_line(&b"\xef\xbb\xbfsecret\r\nmore"[..], "the password")?, "secret");
/// # Ok::<(), client::Error>(())
/// ```
pub fn read_text_line(mut reader: impl BufRead, name: &str) -> Result<String> {
    let mut bytes = Vec::new();
    let read = reader.by_ref().take(INPUT_BYTES_MAX as u64 + 1).read_until(b'\n', &mut bytes);
    read.map_err(|error| unreadable(name, &error))?;
    // In UTF-16, a byte 0x0a does not end a character.
    if matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        bytes = read_bounded(bytes.as_slice().chain(reader), name)?;
    }
    check_length(&bytes, name)?;
    Ok(decode(&bytes, name)?.lines().next().unwrap_or_default().to_owned())
}

fn read_file(path: &Path) -> Result<Vec<u8>> {
    let file = File::open(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => Error::not_found(format!("{} does not exist", path.display())),
        _ => unreadable(path.display(), &error),
    })?;
    read_bounded(file, path.display())
}

fn read_bounded(reader: impl Read, name: impl Display) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(|error| unreadable(&name, &error))?;
    check_length(&bytes, name).map(|()| bytes)
}

fn check_length(bytes: &[u8], name: impl Display) -> Result<()> {
    if bytes.len() > INPUT_BYTES_MAX {
        return Err(Error::invalid(format!("{name} is too large: the limit is {} MiB", INPUT_BYTES_MAX >> 20)));
    }
    Ok(())
}

fn decode(bytes: &[u8], name: impl Display) -> Result<String> {
    decode_text(bytes).map_err(|error| error.context(name))
}

fn decode_pem(bytes: &[u8], name: impl Display) -> Result<String> {
    // Read as UTF-16, the other part would be text outside any block, which PEM parsers skip.
    let is_utf16 = matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    if is_utf16 && bytes.windows(PEM_BEGIN.len()).any(|window| window == PEM_BEGIN) {
        return Err(Error::invalid(format!("{name} mixes UTF-16 and UTF-8; save its parts as UTF-8 and join them")));
    }
    decode(bytes, &name).map_err(|error| match der_converter(bytes) {
        Some(command) => Error::invalid(format!(
            "{name} is in a binary format: expected PEM text; convert it with `openssl {command} -in FILE -out FILE.pem`"
        )),
        None => error,
    })
}

/// The `openssl` arguments for a DER file, by the first element of its outer sequence (X.690, section 8.1).
fn der_converter(bytes: &[u8]) -> Option<&'static str> {
    let [0x30, length, rest @ ..] = bytes else { return None };
    let length_bytes = usize::from(length.saturating_sub(0x80));
    match rest.get(length_bytes..)? {
        [0x30, 0x81..=0x83, ..] => Some("x509 -inform der"),
        [0x02, 0x01, 0x00 | 0x01, ..] => Some("pkey -inform der"),
        [0x02, 0x01, 0x03, ..] => Some("pkcs12 -noenc"),
        [0x06, 0x09, ..] => Some("pkcs7 -inform der -print_certs"),
        _ => None,
    }
}

fn unreadable(name: impl Display, error: &io::Error) -> Error {
    Error::invalid(format!("read {name}: {error}"))
}

#[cfg(test)]
mod tests {
    use types::ErrorKind;

    use super::*;

    #[test]
    fn a_line_is_the_same_in_every_encoding() {
        // U+010A has the byte 0x0a in UTF-16.
        let text = "\u{feff}pass \u{10a}word\r\nsecond\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for saved in [text.into(), text.replace('\n', "").into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(read_text_line(&saved[..], "input").unwrap(), "pass \u{10a}word");
        }
        assert!(read_text_line(&b"caf\xe9\n"[..], "the password").unwrap_err().message.starts_with("the password: "));
    }

    #[test]
    fn a_file_that_is_not_pem_text_gets_the_advice_for_its_format() {
        let cases: [(&[u8], &str); 6] = [
            (b"\x30\x82\x01\x2c\x30\x81\xdf", "`openssl x509 -inform der -in "),
            (b"\x30\x2e\x02\x01\x00\x30", "`openssl pkey -inform der -in "),
            (b"\x30\x82\x09\xcf\x02\x01\x03", "`openssl pkcs12 "),
            (b"\x30\x80\x06\x09\x2a", "`openssl pkcs7 "),
            (b"000 caf\xe9\n", "save the file as UTF-8"),
            (b"\xff\xfe\n\0-----BEGIN A", "mixes UTF-16 and UTF-8"),
        ];
        for (bytes, advice) in cases {
            let message = decode_pem(bytes, "ca").unwrap_err().message;
            assert!(message.starts_with("ca") && message.contains(advice), "{message}");
        }
        assert_eq!(decode_pem(b"0 s:CN=a\r\n", "ca").unwrap(), "0 s:CN=a\n");
    }

    #[test]
    fn endless_input_is_refused_by_name() {
        assert_eq!(
            read_text_file(Path::new("/dev/zero")).unwrap_err().message,
            "/dev/zero is too large: the limit is 16 MiB"
        );
        let endless = io::BufReader::new(io::repeat(b'x'));
        assert!(read_text_line(endless, "the password").unwrap_err().message.contains("the password is too large"));
        assert_eq!(read_bounded(io::repeat(0).take(INPUT_BYTES_MAX as u64), "").unwrap().len(), INPUT_BYTES_MAX);
        assert_eq!(read_text_file(Path::new("/")).unwrap_err().kind, ErrorKind::Invalid);
    }
}
