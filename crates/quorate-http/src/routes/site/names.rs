//! What the name of a site's file says about the file.

/// The extensions of the formats that are not compressed already.
const COMPRESSIBLE: &str = "cjs css csv htm html ico js json map md mjs otf svg ttf txt wasm \
    webmanifest xml";

/// The extensions of the files that a page cannot do without.
const CODE: &str = "cjs css htm html js mjs wasm";

/// Where ACME clients put their challenges (RFC 8555, section 8.3).
pub(super) const CHALLENGES: &str = ".well-known/acme-challenge/";

/// Returns true for the name of a file or a directory that a site leaves out.
pub(super) fn is_hidden(segment: &str) -> bool {
    segment.starts_with('.') && segment != ".well-known"
}

/// Returns true if a site never serves what has this name, not even through a link. Kubernetes
/// mounts each file as a link through `..data`, so two dots keep nothing private.
pub fn is_private(segment: &str) -> bool {
    is_hidden(segment) && !segment.starts_with("..")
}

pub(super) fn is_compressible(name: &str) -> bool {
    has_extension(name, COMPRESSIBLE)
}

pub(super) fn is_code(name: &str) -> bool {
    has_extension(name, CODE)
}

/// Returns true for a file that an open page may load later, such as a lazy chunk or a font.
pub(super) fn is_asset(name: &str) -> bool {
    (is_code(name) || name.starts_with("assets/")) && !has_extension(name, "br gz htm html map")
}

fn has_extension(name: &str, known: &str) -> bool {
    let extension = extension(name);
    known
        .split(' ')
        .any(|known| known.eq_ignore_ascii_case(extension))
}

/// Returns the extension that stands for the file's content type.
pub(super) fn extension(name: &str) -> &str {
    let last = name.rsplit('/').next().unwrap_or(name);
    match last.rsplit_once('.') {
        Some((_, "cjs")) => "js",
        Some((_, extension)) if extension.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
            extension
        }
        _ if last == "apple-app-site-association" => "json",
        _ => "",
    }
}

/// Returns true for a script or a style with Vite's hash in its name: `assets/index-B1xq_9Tz.js`.
///
/// A wrong "yes" keeps an old file for a year, and a wrong "no" costs a 304. So whatever resembles
/// words, such as `darkMode` or `zh-CN-v2`, is no hash, although some hashes look like that.
pub(super) fn has_hash(name: &str) -> bool {
    let Some(hash) = hash_place(name) else {
        return false;
    };
    let class = |byte: &u8| match byte {
        b'a'..=b'z' => 'a',
        b'A'..=b'Z' => 'A',
        b'0'..=b'9' => '0',
        _ => '-',
    };
    let classes = String::from_iter(hash.iter().map(class));
    let has_word = classes.contains("aaa") || classes.contains("AAAA");
    let changes = classes
        .as_bytes()
        .windows(2)
        .filter(|pair| pair[0] != pair[1]);
    !has_word
        && changes.count() >= 4
        && classes.matches('-').count() <= 1
        && classes.contains('a')
        && classes.contains('A')
}

/// Returns the eight characters at the place of Vite's hash, if they could be one.
pub(super) fn hash_place(name: &str) -> Option<&[u8]> {
    let stem = name.strip_suffix(".js").or(name.strip_suffix(".css"))?;
    let [b'-', hash @ ..] = stem.strip_prefix("assets/")?.as_bytes().last_chunk::<9>()? else {
        return None;
    };
    let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    hash.iter().all(is_base64).then_some(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_no_hash() {
        let has = |end: &str| has_hash(&format!("assets/a-{end}.js"));
        for hash in ["B1xq_9Tz", "C7pWm2Ra", "Dq3xK_9a"] {
            assert!(has(hash), "{hash}");
        }
        let words = "darkMode ReactDOM zh-CN-v2 en_US_v2 original getMyApp Html5Api HTML5_v2 \
            20270105 v2Final3";
        for word in words.split(' ') {
            assert!(!has(word), "{word}");
        }
        assert!(!has_hash("a-B1xq_9Tz.js"));
    }
}
