//! Reserved words, function names and type names.

use std::collections::HashSet;
use std::sync::LazyLock;

type Words = LazyLock<HashSet<&'static str>>;

fn words(text: &'static str) -> HashSet<&'static str> {
    text.split_ascii_whitespace().collect()
}

/// Words that are identifiers only when quoted: those of SQL-92 and PartiQL's own.
static RESERVED: Words = LazyLock::new(|| {
    words("
    absolute action add all allocate alter and any are as asc assertion at authorization avg begin between bit bit_length by cascade
    cascaded case cast catalog char char_length character character_length check close coalesce collate collation column commit
    connect connection constraint constraints continue convert corresponding count create cross current current_date current_time
    current_timestamp current_user cursor date date_add date_diff deallocate dec decimal declare default deferrable deferred delete
    desc describe descriptor diagnostics disconnect distinct domain double drop else end escape except exception exec execute exists
    external extract false fetch first float for foreign found from full get global go goto grant group having identity immediate in
    indicator initially inner input insensitive insert int integer intersect interval into is isolation join key language last left
    level like local lower match max min module names national natural nchar next no not null nullif numeric octet_length of on only
    open option or order outer output overlaps pad partial position precision prepare preserve primary prior privileges procedure
    public read real references relative restrict revoke right rollback rows schema scroll section select session session_user set
    size smallint some space sql sqlcode sqlerror sqlstate substring sum system_user table temporary then time timestamp to
    transaction translate translation trim true union unique unknown update upper usage user using value values varchar varying view
    when whenever where with work write zone
    bag blob bool boolean clob conflict do index let limit list missing modified new nothing old pivot remove returning sexp string
    struct symbol tuple unpivot")
});

/// The reserved words that are function names.
static FUNCTIONS: Words = LazyLock::new(|| {
    words("
    avg bag bit_length char_length character_length coalesce count exists list lower max min nullif octet_length sexp size sum upper")
});

/// Functions with a special call syntax.
const SPECIAL_FUNCTIONS: [&str; 6] = [
    "cast",
    "date_add",
    "date_diff",
    "extract",
    "substring",
    "trim",
];

/// The canonical type names.
static TYPES: Words = LazyLock::new(|| {
    words("
    bag blob boolean character character_varying clob date decimal float integer list missing null numeric real sexp smallint string
    struct symbol time timestamp tuple")
});

pub fn is_reserved(word: &str) -> bool {
    is_one_of(&RESERVED, word)
}

pub fn is_function(word: &str) -> bool {
    is_one_of(&FUNCTIONS, word)
}

pub fn has_own_syntax(function: &str) -> bool {
    SPECIAL_FUNCTIONS
        .iter()
        .any(|one| one.eq_ignore_ascii_case(function))
}

/// Returns the canonical name of the type that `word` denotes, if any.
pub fn as_type(word: &str) -> Option<String> {
    let upper = word.to_ascii_uppercase();
    let name = match upper.as_str() {
        "BOOL" => "BOOLEAN",
        "CHAR" => "CHARACTER",
        "DEC" => "DECIMAL",
        "INT" => "INTEGER",
        "VARCHAR" => "CHARACTER_VARYING",
        same => same,
    };
    is_one_of(&TYPES, name).then(|| name.to_owned())
}

fn is_one_of(words: &Words, word: &str) -> bool {
    words.contains(word.to_ascii_lowercase().as_str())
}
