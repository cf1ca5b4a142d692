//! Generates the declarations in `include/` from the exported functions. `UPDATE=1` rewrites the files.

use std::{fmt::Write, fs, path::Path};

use crate::{cephfs, rados, rbd};

/// An exported function, with its types as they are written in Rust.
pub(crate) struct Function {
    pub doc: &'static [&'static str],
    pub name: &'static str,
    pub arguments: &'static [(&'static str, &'static str)],
    pub output: &'static str,
}

/// A header file.
pub(crate) struct Header {
    /// Below `include/`.
    pub path: &'static str,
    pub sections: &'static [(&'static str, &'static [Function])],
    /// The Rust and the C name of each type that the header defines.
    pub types: &'static [(&'static str, &'static str)],
}

const HEADERS: &[Header] = &[rados::header::HEADER, rbd::header::HEADER, cephfs::header::HEADER];

/// The lines of the header between which the declarations stand.
const MARKERS: [&str; 2] = ["/* BEGIN GENERATED FUNCTIONS */\n", "/* END GENERATED FUNCTIONS */\n"];

/// The C form of a type, with the space or star that precedes a name.
fn c_type(rust: &str) -> String {
    let inner = |wrapper: &str| rust.strip_prefix(wrapper)?.strip_suffix('>').map(c_type);
    if let Some(inner) = inner("Out<") {
        return inner + "*";
    }
    if let Some(inner) = inner("Array<") {
        return if inner.ends_with('*') { inner + "const *" } else { format!("const {inner}*") };
    }
    let name = match rust {
        "Text" | "Input" => return "const char *".to_owned(),
        "Buffer" => return "char *".to_owned(),
        "Opaque" => return "void *".to_owned(),
        "" => "void",
        "bool" => "bool",
        "f32" => "float",
        "c_int" => "int",
        "c_uint" => "unsigned int",
        "usize" => "size_t",
        "isize" => "ssize_t",
        "i8" => "int8_t",
        "u8" => "uint8_t",
        "u32" => "uint32_t",
        "u64" => "uint64_t",
        "i64" => "int64_t",
        "time_t" => "time_t",
        "timespec" => "struct timespec",
        "iovec" => "struct iovec",
        "timeval" => "struct timeval",
        other => {
            let found = HEADERS.iter().flat_map(|header| header.types).find(|(name, _)| *name == other);
            found.unwrap_or_else(|| panic!("add the C name of `{other}`")).1
        }
    };
    format!("{name} ")
}

fn declaration(function: &Function) -> String {
    let doc: Vec<_> = function.doc.iter().map(|line| line.trim()).collect();
    let mut text = format!("/* {} */\n", doc.join("\n * "));
    let mut line = format!("{}{}(", c_type(function.output), function.name);
    for (index, (name, kind)) in function.arguments.iter().enumerate() {
        let argument = c_type(&kind.replace(' ', "")) + name.trim_start_matches('_');
        if index > 0 && line.len() + argument.len() > 115 {
            writeln!(text, "{line},").unwrap();
            line = "    ".to_owned();
        } else if index > 0 {
            line += ", ";
        }
        line += &argument;
    }
    text + &line + if function.arguments.is_empty() { "void);\n" } else { ");\n" }
}

#[test]
fn the_headers_declare_the_exported_functions() {
    HEADERS.iter().for_each(check);
}

fn check(header: &Header) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("include").join(header.path);
    let stored = fs::read_to_string(&path).unwrap();
    let mut expected = stored.split_once(MARKERS[0]).unwrap().0.to_owned() + MARKERS[0];
    for (title, functions) in header.sections {
        write!(expected, "\n/* ---- {title} ---- */\n").unwrap();
        functions.iter().for_each(|function| write!(expected, "\n{}", declaration(function)).unwrap());
    }
    expected += &["\n", MARKERS[1], stored.split_once(MARKERS[1]).unwrap().1].concat();
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, expected).unwrap();
    } else {
        assert!(stored == expected, "{} is out of date; run this test with UPDATE=1", path.display());
    }
}

#[test]
fn the_manual_lists_every_unsupported_function() {
    let pages = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/using");
    let manual = ["c-libraries.md", "librbd.md", "libcephfs.md"]
        .map(|page| fs::read_to_string(pages.join(page)).unwrap())
        .concat();
    let functions = HEADERS.iter().flat_map(|header| header.sections).flat_map(|(_, functions)| *functions);
    for function in functions.filter(|function| function.doc.concat().contains("EOPNOTSUPP")) {
        assert!(manual.contains(&format!("`{}`", function.name)), "{} is missing", function.name);
    }
}
