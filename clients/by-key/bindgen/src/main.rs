//! The equivalent of `wasm-bindgen --target web`.
//!
//! That command also contains a test runner with an HTTP server and client, which the build would
//! have to compile. Here, one lock file keeps the generator and the dialer at the same version.

#![forbid(unsafe_code)]

use std::{env, error::Error};

use wasm_bindgen_cli_support::Bindgen;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = env::args_os().skip(1).collect();
    let [module, directory] = arguments.as_slice() else {
        return Err("usage: quorate-bindgen MODULE DIRECTORY".into());
    };
    Bindgen::new()
        .input_path(module)
        .out_name("dialer")
        .web(true)?
        .typescript(true)
        .demangle(false)
        .remove_name_section(true)
        .remove_producers_section(true)
        .generate(directory)?;
    Ok(())
}
