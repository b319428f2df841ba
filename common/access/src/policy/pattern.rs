//! Wildcard patterns: `*` matches any sequence of characters, and `?` matches one character.

/// Returns whether `text` matches `pattern`. Takes time at most proportional to the product of
/// their lengths, and does not allocate.
pub fn matches(pattern: &str, text: &str) -> bool {
    // Most patterns have no wildcard, and a comparison is much faster than the loop.
    pattern == text || matches_mapped(pattern, text, |byte| byte)
}

/// Like [`matches()`], for `text` in ASCII lowercase.
pub fn matches_lowercase(pattern: &str, text: &str) -> bool {
    matches_mapped(pattern, text, |byte| byte.to_ascii_lowercase())
}

fn matches_mapped(pattern: &str, text: &str, map: impl Fn(u8) -> u8) -> bool {
    let after = |at: usize| text.ceil_char_boundary(at + 1);
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut p, mut t) = (0, 0);
    // The position of the last `*`, and the end of the text that it has consumed.
    let mut star: Option<(usize, usize)> = None;
    while t < text.len() {
        match pattern.get(p) {
            Some(b'*') if p + 1 == pattern.len() => return true,
            Some(b'*') => {
                star = Some((p, t));
                p += 1;
            }
            Some(b'?') => (p, t) = (p + 1, after(t)),
            Some(byte) if *byte == map(text[t]) => (p, t) = (p + 1, t + 1),
            _ => {
                let Some((at, taken)) = star else {
                    return false;
                };
                (p, t) = (at + 1, after(taken));
                star = Some((at, t));
            }
        }
    }
    pattern[p..].iter().all(|byte| *byte == b'*')
}

pub fn has_wildcard(text: &str) -> bool {
    text.contains(['*', '?'])
}

/// Splits an ARN into its six fields: `arn`, partition, service, region, account and resource.
pub fn parts(arn: &str) -> Option<[&str; 6]> {
    let mut parts = arn.splitn(6, ':');
    let mut next = || parts.next();
    let all = [next()?, next()?, next()?, next()?, next()?, next()?];
    (all[0] == "arn").then_some(all)
}

/// Returns whether an ARN matches a pattern, field by field.
pub fn matches_arn(pattern: &str, arn: &str) -> bool {
    match (parts(pattern), parts(arn)) {
        (Some(pattern), Some(arn)) => pattern
            .iter()
            .zip(arn)
            .all(|(pattern, part)| matches(pattern, part)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_wildcards() {
        for (pattern, text, expected) in [
            ("", "", true),
            ("", "a", false),
            ("*", "", true),
            ("*", "anything", true),
            ("a?c", "abc", true),
            ("a?c", "ac", false),
            ("?", "", false),
            ("a?c", "a\u{e9}c", true),
            ("*??", "\u{20ac}", false),
            ("table/*", "table/x/index/y", true),
            ("table/*/index/y", "table/x/index/y", true),
            ("table/*/index/z", "table/x/index/y", false),
            ("*a*b*", "xxaxxbxx", true),
            ("*ab", "aab", true),
            ("a*a", "a", false),
            ("**", "x", true),
            ("GetItem", "getitem", false),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn many_wildcards_do_not_take_exponential_time() {
        let pattern = "*a".repeat(2000);
        assert!(!matches(&pattern, &"a".repeat(1999)));
        assert!(matches(&pattern, &"a".repeat(2000)));
    }

    #[test]
    fn matches_arn_fields_separately() {
        let arn = "arn:aws:iam::123456789012:user/AKID";
        assert!(matches_arn("arn:aws:iam::*:user/*", arn));
        assert!(matches_arn("arn:*:iam:*:123456789012:user/AK??", arn));
        // A wildcard does not match across fields.
        assert!(!matches_arn("arn:aws:*:user/AKID", arn));
        assert!(!matches_arn("*", arn));
    }
}
