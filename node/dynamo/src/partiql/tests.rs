use proptest::prelude::*;

use super::plan::{Keys, ReadPlan, RequestOptions};
use super::*;

fn keys() -> Keys {
    Keys {
        hash: vec!["pk".into()],
        range: vec!["sk".into()],
    }
}

fn select(text: &str, parameters: &[&str]) -> Select {
    match parse(text, parameters).expect("a statement") {
        Statement::Select(select) => select,
        other => panic!("not a SELECT: {other:?}"),
    }
}

/// Returns the JSON body of a planned request, without its absent members.
fn body_of(request: &impl serde::Serialize) -> serde_json::Value {
    let mut body = serde_json::to_value(request).expect("JSON");
    let members = body.as_object_mut().expect("an object");
    members.retain(|_, value| !value.is_null());
    body
}

#[test]
fn fixed_partition_key_plans_query() {
    let select = select(
        "SELECT a, b.c[1] FROM \"T\".\"by-b\" WHERE pk = ? AND begins_with(\"sk\", 'x') AND 3 < n ORDER BY sk DESC",
        &["{\"N\":\"7\"}"],
    );
    assert_eq!(
        plan::read_plan(&select, &keys()).expect("planned"),
        ReadPlan::Queries(vec![None])
    );
    assert_eq!(
        body_of(&plan::query(
            &select,
            &keys(),
            None,
            &RequestOptions::default()
        )),
        serde_json::json!({
            "TableName": "T",
            "IndexName": "by-b",
            "ConsistentRead": false,
            "ProjectionExpression": "#n0, #n1",
            "KeyConditionExpression": "#n2 = :v0 AND begins_with(#n3, :v1)",
            "FilterExpression": "#n4 > :v2",
            "ScanIndexForward": false,
            "ExpressionAttributeNames": {"#n0": "a", "#n1": "b", "#n2": "pk", "#n3": "sk", "#n4": "n"},
            "ExpressionAttributeValues": {":v0": {"N": "7"}, ":v1": {"S": "x"}, ":v2": {"N": "3"}},
        })
    );
}

#[test]
fn key_list_plans_queries_and_other_conditions_scan() {
    let many = select(
        "SELECT * FROM T WHERE pk IN ['a', 'b', 'a'] AND sk = 1",
        &[],
    );
    let ReadPlan::Queries(values) = plan::read_plan(&many, &keys()).expect("planned") else {
        panic!("a scan");
    };
    assert_eq!(values.len(), 2);
    let query = plan::query(
        &many,
        &keys(),
        values[1].as_deref(),
        &RequestOptions::default(),
    );
    let body = body_of(&query).to_string();
    assert!(body.contains("\"#n0 = :v0 AND #n1 = :v1\"") && !body.contains("Filter"));
    for (text, expected) in [
        ("pk = 'b' OR pk = 'c' OR pk = 'a'", ["b", "c", "a"]),
        ("pk IN ['b', 'c', 'a'] ORDER BY pk", ["a", "b", "c"]),
        ("pk IN ['b', 'c', 'a'] ORDER BY pk DESC", ["c", "b", "a"]),
        // With several partitions, each is ordered separately.
        ("pk IN ['b', 'c', 'a'] ORDER BY sk DESC", ["b", "c", "a"]),
        ("pk IN [9, 10, 1.5] ORDER BY pk", ["1.5", "9", "10"]),
        // A key is read once, however it is written.
        ("pk IN [1, 1.0, 2, 10e-1, 3]", ["1", "2", "3"]),
        (
            "pk = 'a' OR pk = ? OR pk = 'b' OR pk = 'c'",
            ["a", "b", "c"],
        ),
    ] {
        let parameters = text.contains('?').then_some("{ \"S\": \"\\u0061\" }");
        let select = select(
            &format!("SELECT * FROM T WHERE {text}"),
            parameters.as_slice(),
        );
        let reading = plan::read_plan(&select, &keys()).expect("planned");
        let ReadPlan::Queries(values) = reading else {
            panic!("a scan: {text}");
        };
        let values = values.iter().flatten().map(|json| {
            let value: serde_json::Value = serde_json::from_str(json).expect("JSON");
            let text = value["S"].as_str().or(value["N"].as_str());
            text.expect("a key").to_owned()
        });
        assert_eq!(values.collect::<Vec<_>>(), expected, "{text}");
    }
    for text in [
        "SELECT * FROM T",
        "SELECT * FROM T WHERE pk = 'a' OR sk = 'b'",
        "SELECT * FROM T WHERE pk > 'a'",
        "SELECT * FROM T WHERE NOT pk = 'a'",
    ] {
        let select = select(text, &[]);
        assert_eq!(
            plan::read_plan(&select, &keys()).expect("planned"),
            ReadPlan::Scan
        );
    }
}

#[test]
fn writes_need_the_whole_key() {
    let Statement::Update {
        table,
        changes,
        condition,
        returning,
    } = parse(
        "UPDATE T SET a = a + 1 SET l = list_append(l, [1, 'x']) REMOVE b.c SET s = set_add(s, <<1, -2>>) \
         WHERE pk = 'p' AND sk = 1 AND a IS NOT MISSING RETURNING MODIFIED NEW *",
        &[],
    )
    .expect("a statement")
    else {
        panic!("not an UPDATE");
    };
    let plan = |condition: &Condition| {
        plan::update(
            &table,
            &changes,
            condition,
            &keys(),
            &RequestOptions::default(),
        )
    };
    assert_eq!(returning, Some("UPDATED_NEW"));
    let body = body_of(&plan(&condition).expect("planned")).to_string();
    for part in [
        "\"Key\":{\"pk\":{\"S\":\"p\"},\"sk\":{\"N\":\"1\"}}",
        "\"SET #n0 = #n0 + :v0, #n1 = list_append(#n1, :v1) REMOVE #n2.#n3 ADD #n4 :v2\"",
        "{\"L\":[{\"N\":\"1\"},{\"S\":\"x\"}]}",
        "{\"NS\":[\"-2\",\"1\"]}",
        "attribute_exists(#n5) AND NOT (attribute_not_exists(#n0))",
    ] {
        assert!(body.contains(part), "{part} is not in {body}");
    }
    let Statement::Delete { condition, .. } =
        parse("DELETE FROM T WHERE pk = 'p' AND sk > 1", &[]).expect("a statement")
    else {
        panic!("not a DELETE");
    };
    assert!(plan(&condition).is_err());
}

#[test]
fn rejects_invalid_statements() {
    for text in [
        "",
        "SELECT",
        "SELECT * FROM",
        "SELECT * FROM T WHERE",
        "SELECT * FROM T WHERE a = 'x",
        "SELECT * FROM T WHERE a NOT = 1",
        "SELECT * FROM T extra",
        "INSERT INTO T VALUE {'a': 1, 'a': 2}",
        "INSERT INTO T VALUE {'a': <<1, 'x'>>}",
        "UPDATE T WHERE pk = 1",
        "UPDATE T SET a = set_add(b, <<1>>) WHERE pk = 1",
        "DELETE FROM T WHERE pk = 1 RETURNING ALL NEW *",
        "SELECT * FROM T WHERE a = ?",
    ] {
        assert!(parse(text, &[]).is_err(), "{text} was accepted");
    }
    let deep = format!("SELECT * FROM T WHERE {}a = 1", "(".repeat(4000));
    assert!(parse(&deep, &[]).is_err());
    let deep = format!("SELECT * FROM T WHERE a = {}", "[".repeat(4000));
    assert!(parse(&deep, &[]).is_err());
}

#[test]
fn parses_escaped_quotes_and_quoted_keywords() {
    let select = select("select \"from\" from \"a-b\" where x = 'it''s'", &[]);
    assert_eq!(select.table, "a-b");
    assert_eq!(
        select.condition,
        Some(Condition::Compare(
            Operand::Path(Path(vec![Step::Name("x".into())])),
            "=",
            Operand::Value("{\"S\":\"it's\"}".into())
        ))
    );
}

const OVERFLOW: &str =
    "Number overflow. Attempting to store a number with magnitude larger than supported range";

fn error_message(text: &str, parameters: &[&str]) -> String {
    match parse(text, parameters) {
        Ok(statement) => panic!("{text} was accepted: {statement:?}"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn syntax_errors_match_dynamodb() {
    for (text, message) in [
        ("SLECT * FROM T", "Expected data manipulation"),
        ("SELECT * FROM T WHERE", "Unexpected term"),
        ("SELECT * FROM T WHERE a = )", "Unexpected term"),
        ("SELECT * FROM T WHERE key = 1", "Unexpected keyword"),
        ("SELECT user FROM T", "Unexpected keyword"),
        (
            "INSERT INTO T (key, other) VALUES (1, 2)",
            "Unexpected keyword",
        ),
        (
            "INSERT INTO T (one, other) VALUES (1, 2)",
            "Unexpected token after expression",
        ),
        (
            "UPDATE by-minute SET a = 1 WHERE pk = 1",
            "Expected identifier for simple path",
        ),
        (
            "UPDATE per-minute SET a = 1 WHERE pk = 1",
            "Expected data manipulation",
        ),
        (
            "SELECT * FROM T WHERE pk = 1 foo",
            "Unexpected token after expression",
        ),
        (
            "SELECT * FROM T WHERE pk = 1)",
            "Unexpected token after expression",
        ),
        (
            "SELECT * FROM T ORDER BY pk WHERE pk = 1",
            "Unexpected token after expression",
        ),
        (
            "INSERT INTO T t VALUE {'pk': 1}",
            "Unexpected token after expression",
        ),
        (
            "DELETE FROM T WHERE pk = 1 ORDER BY pk",
            "Unexpected token after expression",
        ),
        (
            "SELECT * FROM T WHERE attribute_exists(m.inner)",
            "Invalid path dot component",
        ),
        ("SELECT * FROM T WHERE pk = 1 # note", ""),
        ("SELECT * FROM T WHERE pk = 1 /* note", ""),
        ("SELECT * FROM T WHERE pk = 'x", ""),
        ("SELECT * FROM T WHERE pk = 1e2147483648", ""),
        ("SELECT * FROM T WHERE pk = 1.5e-2147483647", ""),
    ] {
        assert_eq!(
            error_message(text, &[]),
            format!("{MALFORMED}{message}"),
            "{text}"
        );
    }
}

/// The messages come from `SqlParser` in partiql-lang-kotlin, whose errors DynamoDB passes on.
#[test]
fn syntax_errors_match_reference_parser() {
    const PATH: &str = "Expected identifier for simple path";
    const RIGHT: &str = "Missing right-hand side expression of infix operator";
    const LEFT_OVER: &str = "Unexpected token after expression";
    const RETURNING: &str = "Expected ( MODIFIED | ALL ) ( NEW | OLD ) in each returning element.";
    for (text, message) in [
        ("UPDATE T SET value = 1 WHERE pk = 1", PATH),
        ("UPDATE T SET timestamp = 1 WHERE pk = 1", PATH),
        ("UPDATE T SET 'n' = 1 WHERE pk = 1", PATH),
        ("UPDATE T SET (n) = 1 WHERE pk = 1", PATH),
        ("UPDATE T REMOVE key WHERE pk = 1", PATH),
        ("UPDATE user SET a = 1 WHERE pk = 1", PATH),
        ("UPDATE 'T' SET a = 1 WHERE pk = 1", PATH),
        ("INSERT INTO user VALUE {'pk': 1}", PATH),
        ("DELETE FROM user WHERE pk = 1", PATH),
        ("DELETE FROM", PATH),
        ("SELECT * FROM T WHERE pk =", RIGHT),
        ("SELECT * FROM T WHERE pk = 1 AND", RIGHT),
        ("SELECT * FROM T WHERE pk IN", RIGHT),
        ("SELECT * FROM T WHERE pk == 1", "Unexpected operator"),
        ("SELECT * FROM T WHERE AND pk = 1", "Unexpected operator"),
        ("SELECT * FROM T WHERE pk IN ()", "Unexpected term"),
        (
            "SELECT *, pk FROM T",
            "Other expressions may not be present in the select list when '*' is used without dot notation.",
        ),
        ("SELECT l[*] FROM T", "Invalid use of * in select list"),
        ("SELECT * T", "Expected FROM after SELECT list"),
        ("SELECT pk", "Expected FROM after SELECT list"),
        ("SELECT FROM T", "Expected data manipulation"),
        ("DELETE T WHERE pk = 1", "Expected FROM after DELETE"),
        ("INSERT T VALUE {'pk': 1}", "Unexpected keyword"),
        (
            "INSERT INTO T VALUES {'pk': 1}",
            "Expected LEFT_PAREN for row value constructor",
        ),
        ("UPDATE T REMOVE a, b WHERE pk = 1", LEFT_OVER),
        ("UPDATE T SET n WHERE pk = 1", "Expected '='"),
        ("UPDATE T WHERE pk = 1", "Expected data manipulation"),
        ("SELECT * FROM T WHERE a IS FOO", "Expected type name"),
        ("SELECT * FROM T WHERE a BETWEEN 1", "Expected AND keyword"),
        (
            "SELECT * FROM T WHERE a BETWEEN 1 AND",
            "Expected expression after AND",
        ),
        ("SELECT * FROM T WHERE (pk = 1", "Expected RIGHT_PAREN"),
        ("SELECT * FROM T WHERE size(a = 1", "Expected RIGHT_PAREN"),
        ("SELECT * FROM T WHERE pk IN [1", "Expected RIGHT_BRACKET"),
        ("INSERT INTO T VALUE {'pk': 1", "Expected RIGHT_CURLY"),
        ("INSERT INTO T VALUE {'pk' 1}", "Expected COLON"),
        ("SELECT * FROM T WHERE pk = 1 ORDER sk", "Expected BY"),
        ("SELECT * FROM T JOIN U", "Expected 'ON'"),
        (
            "SELECT * FROM T; SELECT * FROM T",
            "Unexpected token after semicolon. (Only one query is allowed.)",
        ),
        ("DELETE FROM T WHERE pk = 1 RETURNING ALL", RETURNING),
        ("DELETE FROM T WHERE pk = 1 RETURNING ALL_OLD *", RETURNING),
        // Non-ASCII letters and whitespace are not valid tokens.
        ("SELECT gr\u{f6}\u{df}e FROM T", ""),
        ("SELECT\u{a0}pk FROM T", ""),
        ("SELECT * FROM T WHERE a = 1e", ""),
        // Syntax errors take precedence over unsupported features.
        ("SELECT pk p FROM T t WHERE pk LIKE 'a' AND", RIGHT),
        ("SELECT DISTINCT pk FROM T, U WHERE pk = 1)", LEFT_OVER),
        ("SELECT * FROM T WHERE pk = ? AND", RIGHT),
    ] {
        assert_eq!(
            error_message(text, &[]),
            format!("{MALFORMED}{message}"),
            "{text}"
        );
    }
}

/// DynamoDB Local 2.6 treats each pair as equivalent.
#[test]
fn ignores_redundant_parentheses_and_signs() {
    for (one, other) in [
        (
            "SELECT (pk), ((a.b)) FROM (T) WHERE (pk) = ('a') AND ((a) > (1))",
            "SELECT pk, a.b FROM T WHERE pk = 'a' AND a > 1",
        ),
        (
            "SELECT * FROM T WHERE n IN (+1, -(2), - -3)",
            "SELECT * FROM T WHERE n IN [1, -2, 3]",
        ),
        (
            "SELECT * FROM T WHERE (begins_with((a), ('x')) = TRUE) AND (n = 1) <> TRUE",
            "SELECT * FROM T WHERE begins_with(a, 'x') AND NOT n = 1",
        ),
        ("SELECT ALL pk FROM T", "SELECT pk FROM T"),
        ("(SELECT a[b]['c'] FROM @T)", "SELECT a.b.c FROM T;"),
        (
            "INSERT INTO T VALUE ({('pk'): (+1), 'l': (1, 2)})",
            "INSERT INTO T VALUE {'pk': 1, 'l': [1, 2]}",
        ),
        (
            "UPDATE T SET s = (set_add((s), (<<1>>))), l = (1) WHERE (pk = 1) AND (sk = 2 AND a = 3)",
            "UPDATE T SET s = set_add(s, <<1>>) SET l = 1 WHERE pk = 1 AND sk = 2 AND a = 3",
        ),
    ] {
        assert_eq!(
            parse(one, &[]).expect(one),
            parse(other, &[]).expect(other),
            "{one}"
        );
    }
}

#[test]
fn limits_in_to_fifty_partition_keys() {
    for (values, is_read) in [(50, true), (51, false)] {
        let keys: Vec<String> = (0..values).map(|key| key.to_string()).collect();
        let text = format!("SELECT * FROM T WHERE pk IN [{}]", keys.join(", "));
        let Statement::Select(select) = parse(&text, &[]).expect("read") else {
            panic!("a SELECT");
        };
        assert_eq!(
            plan::read_plan(&select, &self::keys()).is_ok(),
            is_read,
            "{values}"
        );
    }
}

#[test]
fn folds_sums_into_update_expression() {
    for (value, expected) in [
        ("n + 1", "#n1 + {1}"),
        ("1 - n", "{1} - #n1"),
        ("(1 + 2) + 3", "{6}"),
        ("1 - 2 - 3", "{-4}"),
        ("n + 1 - 2", "#n1 - {1}"),
        ("n - (1 - 2.5)", "#n1 + {1.5}"),
        ("1 - n + 2", "{3} - #n1"),
        ("1 + n + -3", "#n1 - {2}"),
        (
            "list_append(if_not_exists(n, []), [1])",
            "list_append(if_not_exists(#n1, {}), {})",
        ),
    ] {
        let text = format!("UPDATE T SET c = {value} WHERE pk = 1");
        let Statement::Update { changes, .. } = parse(&text, &[]).expect(value) else {
            panic!("an update");
        };
        let mut writer = writer::ExpressionWriter::default();
        let mut update = writer.update(&changes);
        let values = body_of(&writer.values().expect("values"));
        for (name, value) in values.as_object().expect("an object") {
            let number = value["N"].as_str().unwrap_or_default();
            update = update.replace(name, &format!("{{{number}}}"));
        }
        assert_eq!(update, format!("SET #n0 = {expected}"), "{value}");
    }
    assert_eq!(
        error_message("UPDATE T SET c = a + b + d WHERE pk = 1", &[]),
        "A sum may have at most two terms that are not numbers"
    );
}

#[test]
fn parses_exists_in_transaction() {
    let select = "SELECT * FROM T WHERE pk = ? AND a = 1";
    let parameters = ["{\"N\":\"1\"}"];
    let expected = parse(select, &parameters).expect("a statement");
    for (text, is_test) in [
        (select.to_owned(), false),
        (format!("EXISTS({select})"), true),
        (format!("exists ( {select} ) ;"), true),
        (format!("/* a */ EXISTS -- b\n ({select}) -- c"), true),
    ] {
        assert_eq!(
            parse_in_transaction(&text, &parameters),
            Ok((expected.clone(), is_test)),
            "{text}"
        );
    }
    for text in [
        "EXISTS()",
        "EXISTS(1)",
        "EXISTS(SELECT * FROM T",
        "NOT EXISTS(SELECT * FROM T)",
    ] {
        assert!(
            parse_in_transaction(text, &[]).is_err(),
            "{text} was accepted"
        );
    }
}

/// The messages are those of DynamoDB Local 2.6.1.
#[test]
fn reports_unsupported_features() {
    let condition =
        |operator| format!("Unsupported operator in Condition Expression. Operator: {operator}");
    let single = "Only select from a single table or index is supported.";
    let missing = "MISSING must be compared using IS operator";
    for (text, message) in [
        (
            "SELECT * FROM T WHERE pk = 'a' LIMIT 10",
            "Unsupported clause: LIMIT at 1:38:2",
        ),
        (
            "SELECT * FROM T LIMIT",
            &format!("{MALFORMED}Unexpected term"),
        ),
        (
            "SELECT * FROM T GROUP BY pk",
            "Unsupported clause: GROUP BY",
        ),
        ("SELECT * FROM T, U", single),
        ("SELECT * FROM T JOIN U ON T.a = U.a", single),
        (
            "SELECT DISTINCT pk FROM T",
            "Unsupported token in expression: DISTINCT",
        ),
        (
            "SELECT VALUE pk FROM T",
            "Select projection doesn't support value or pivot keywords",
        ),
        ("SELECT pk p FROM T", "Aliasing is not supported"),
        ("SELECT * FROM T WHERE pk LIKE 'h%'", &condition("like")),
        ("SELECT * FROM T WHERE pk NOT LIKE 'h%'", &condition("like")),
        ("SELECT * FROM T WHERE a = 1 + 1", &condition("+")),
        ("SELECT * FROM T WHERE a % 2 = 1", &condition("%")),
        ("SELECT * FROM T WHERE a || 'b' = 'ab'", &condition("||")),
        ("SELECT * FROM T WHERE a = MISSING", missing),
        ("UPDATE T SET a = MISSING WHERE pk = 1", missing),
        (
            "SELECT * FROM T WHERE a",
            "WHERE clause must contain an expression that resolves to a boolean",
        ),
        (
            "SELECT * FROM T WHERE pk = 1 AND a",
            "The arguments to AND/OR must be Expressions",
        ),
        (
            "SELECT * FROM T WHERE a IS INT",
            "Unsupported data type for IS operator: INTEGER. Supported data types are [MISSING, NULL, BOOLEAN, BLOB, STRING, NUMERIC, STRUCT, TUPLE, LIST] at 1:25:2",
        ),
        (
            "SELECT l[-1] FROM T",
            "List index is not within the allowable range; index: [-1] at 1:11:1",
        ),
        (
            "SELECT T.* FROM T",
            "Changing item's hierarchy while reading isn't supported",
        ),
        (
            "SELECT * FROM T WHERE pk = 1 ORDER BY a.b",
            "Argument to ORDER BY must be of type VariableReference. Type: PATH",
        ),
        (
            "INSERT INTO T VALUE ?",
            "Unsupported format in item expression. Please use struct format {...} to express item values for insert statement. at 1:21:1",
        ),
        (
            "INSERT INTO T VALUE {'pk': 1, 'pk': 2}",
            "Duplicate keys in tuple. Key: pk under root at 1:31:4",
        ),
        ("pk", "Unsupported operation: VariableReference"),
        (
            "UPDATE T SET a = b * 2 WHERE pk = 1",
            "Unsupported operator in Update Expression. Operator: *",
        ),
        (
            "INSERT INTO T VALUE {'pk': 1} RETURNING ALL OLD *",
            "RETURNING is not supported in INSERT",
        ),
        (
            "EXISTS(SELECT * FROM T WHERE pk = 1 AND a = 1)",
            "EXISTS can only be used in ExecuteTransaction write requests.",
        ),
        (
            "SELECT pk, pk FROM T",
            "Duplicate identifiers in select clause: pk",
        ),
        (
            "SELECT a.name, b.name FROM T",
            "Duplicate identifiers in select clause: name",
        ),
        (
            "SELECT l[0], l[0] FROM T",
            "Duplicate identifiers in select clause: l[0]",
        ),
        (
            "SELECT l[0], l FROM T",
            "Two document paths overlap with each other; must remove or rewrite one of these paths; path one: [l], path two: [l, [0]]",
        ),
        (
            "SELECT a, a.name FROM T",
            "Two document paths overlap with each other; must remove or rewrite one of these paths; path one: [a, name], path two: [a]",
        ),
    ] {
        assert_eq!(error_message(text, &[]), message, "{text}");
    }
    assert!(parse("SELECT l[0], l[1], a.name FROM T", &[]).is_ok());
}

#[test]
fn update_supports_if_not_exists() {
    let text = "UPDATE T SET n = if_not_exists(n, 0) + 1 WHERE pk = 1";
    let Statement::Update { changes, .. } = parse(text, &[]).expect("a statement") else {
        panic!("an update");
    };
    let mut writer = writer::ExpressionWriter::default();
    let update = writer.update(&changes);
    assert_eq!(update, "SET #n0 = if_not_exists(#n0, :v0) + :v1");
}

#[test]
fn source_and_number_errors_match_dynamodb() {
    let one = "SELECT * FROM T WHERE pk = 1";
    assert!(parse(one, &[]).is_ok());
    for (text, message) in [
        (
            "SELECT * FROM T t WHERE pk = 1",
            "Aliasing is not supported",
        ),
        (
            "SELECT * FROM T AS t WHERE pk = 1",
            "Aliasing is not supported",
        ),
        (
            "UPDATE T \"t\" SET a = 1 WHERE pk = 1",
            "Aliasing is not supported",
        ),
        ("DELETE FROM T t WHERE pk = 1", "Aliasing is not supported"),
        (
            "SELECT * FROM T.a.b",
            "A path may contain at most 2 components in the FROM clause",
        ),
        (
            "SELECT * FROM \"\"",
            "Path component cannot be an empty string",
        ),
        (
            "SELECT * FROM T.\"\"",
            "Path component cannot be an empty string",
        ),
        (
            "INSERT INTO T.i VALUE {'pk': 1}",
            "FROM clause may only contain a single table name",
        ),
        (
            "DELETE FROM T.i WHERE pk = 1",
            "This operation is not supported on an index",
        ),
        (
            "SELECT * FROM T WHERE pk = 123456789012345678901234567890123456789",
            "Attempting to store more than 38 significant digits in a Number under root",
        ),
    ] {
        assert_eq!(error_message(text, &[]), message, "{text}");
    }
    for (text, place) in [
        ("SELECT * FROM T WHERE pk = 1e126", ""),
        ("SELECT * FROM T WHERE pk = -1e126", ""),
        ("INSERT INTO T VALUE {'pk': 1e126}", ""),
        ("INSERT INTO T VALUE {'pk': 1, 'm': {'x': 1e126}}", ".x"),
        ("INSERT INTO T VALUE {'pk': 1, 'l': [1, 1e126]}", "[1]"),
        (
            "INSERT INTO T VALUE {'pk': 1, 'l': [{'a': 1}, {'b': [<<1, 1e126>>]}]}",
            "[1].b[0]",
        ),
    ] {
        assert_eq!(
            error_message(text, &[]),
            format!("{OVERFLOW} under root{place}"),
            "{text}"
        );
    }
}

#[test]
fn function_errors_match_dynamodb() {
    const PATH: &str =
        "Operator or function requires a document path; operator or function: attribute_exists";
    const COUNT: &str = "Incorrect number of operands for operator or function; operator or function: attribute_exists, number of operands: ";
    for (condition, message) in [
        ("attribute_exists('ss')", PATH.to_owned()),
        ("attribute_exists()", format!("{COUNT}0")),
        ("attribute_exists(a, b)", format!("{COUNT}2")),
        // Locations count characters and lines.
        (
            "a = '\u{e9}' AND EXISTS(a)",
            "Unrecognized function: exists at 1:35:6".into(),
        ),
        (
            "a = 1 AND\n set_add(a, <<'x'>>) = a",
            "Unrecognized function: set_add at 2:2:7".into(),
        ),
    ] {
        let text = format!("SELECT * FROM T WHERE {condition}");
        assert_eq!(error_message(&text, &[]), message, "{text}");
    }
    for (change, message) in [
        (
            "t = set_add(s, <<'x'>>)",
            "The first argument to SET_ADD must equal the assignment value at 1:18:7",
        ),
        (
            "s = set_add(<<'x'>>, <<'x'>>)",
            "The first argument to SET_ADD must equal the assignment value at 1:18:7",
        ),
        (
            "s = set_delete(s, 'x')",
            "The second argument to SET_DELETE must be a value with type SET at 1:29:1",
        ),
        (
            "s = set_add(s)",
            "SET_ADD must have exactly two arguments at 1:18:7",
        ),
        (
            "s = set_add(s, <<'x'>>, <<'y'>>)",
            "SET_ADD must have exactly two arguments at 1:18:7",
        ),
        (
            "s = set_add(s, <<'x', 'x'>>)",
            "One or more parameter values were invalid: Input collection [x, x] contains duplicates.",
        ),
        ("s = set_add(s, <<>>)", "Empty bags are not supported"),
    ] {
        let text = format!("UPDATE T SET {change} WHERE pk = 1");
        assert_eq!(error_message(&text, &[]), message, "{text}");
    }
    assert_eq!(
        error_message("INSERT INTO T VALUE {'s': set_add(<<'a'>>, <<'b'>>)}", &[]),
        "Unsupported data type: set_add under key root at 1:27:7"
    );
    assert_eq!(
        error_message(
            "INSERT INTO T VALUE {'pk': ?, 'm': {'x': [1, ?]}}",
            &["{\"N\":\"1\"}"; 2]
        ),
        "Unsupported data type: Parameter under key root.x.1 at 1:46:1"
    );
    // The projection's error is deferred until the index has been resolved.
    let counted = select("SELECT COUNT(*) FROM T.i", &[]);
    assert_eq!(
        counted.deferred_error,
        Some(Error::validation("Unexpected path component at 1:8:5"))
    );
}

#[test]
fn validates_parameters_in_order_after_text() {
    let text = "SELECT * FROM T WHERE x = ? AND y < ?";
    let deep = format!(
        "{}{{\"S\":\"x\"}}{}",
        "{\"M\":{\"n\":".repeat(40),
        "}}".repeat(40)
    );
    let deep = deep.as_str();
    let wrong = "{\"N\":\"abc\"}";
    const NUMERIC: &str = "The parameter cannot be converted to a numeric value";
    const DEEP: &str = "Nesting Levels have exceeded supported limits: Attributes in the item have nested levels beyond supported limit";
    for (parameters, message) in [
        ([deep, wrong], DEEP.to_owned()),
        ([wrong, deep], format!("{NUMERIC}: abc")),
        (
            ["{\"N\":\"1e99999999999\"}", wrong],
            format!("{NUMERIC}: 1e99999999999"),
        ),
        (["{\"N\":\"\"}", wrong], NUMERIC.to_owned()),
        (["{\"N\":\"1e126\"}", wrong], OVERFLOW.to_owned()),
        (
            ["{\"S\":\"x\"}", "{\"BOOL\":true}"],
            "Incorrect operand type for operator or function; operator or function: <, operand type: BOOL".to_owned(),
        ),
    ] {
        assert_eq!(error_message(text, &parameters), message);
    }
    assert_eq!(
        error_message("SELECT * FROM T WHERE x = ? AND", &[wrong]),
        format!("{MALFORMED}Missing right-hand side expression of infix operator")
    );
    assert_eq!(
        error_message(
            "UPDATE T SET s = set_add(s, ?) WHERE pk = 1",
            &["{\"N\":\"1\"}"]
        ),
        "The second argument to SET_ADD must be a value with type SET at 1:26:1"
    );
}

proptest! {
    #[test]
    fn parse_never_panics(text in ".{0,200}") {
        let _ = parse(&text, &[]);
    }

    #[test]
    fn random_token_sequences_can_be_planned(tokens in prop::collection::vec(
        prop::sample::select(vec![
            "SELECT", "*", "FROM", "T", "WHERE", "a", "=", "1", "AND", "OR", "NOT", "(", ")", "[", "]", "{", "}", "'x'", ":", ",",
            "IN", "BETWEEN", "IS", "MISSING", "UPDATE", "SET", "REMOVE", "size", "set_add", "<<", ">>", "-", ".", "RETURNING", "ALL",
            "OLD", "DELETE", "COUNT", "contains", "list_append", "INSERT", "INTO", "VALUE", "ORDER", "BY", "\"q\"", "1.5e-7", "+", "@", "EXISTS",
        ]), 0..24)
    ) {
        if let Ok(Statement::Select(select)) = parse(&tokens.join(" "), &[]) {
            let Ok(reading) = plan::read_plan(&select, &keys()) else { return Ok(()) };
            let body = match reading {
                ReadPlan::Scan => body_of(&plan::scan(&select, &RequestOptions::default())),
                ReadPlan::Queries(values) => body_of(&plan::query(&select, &keys(), values[0].as_deref(), &RequestOptions::default())),
            };
            prop_assert!(body["TableName"].is_string(), "{body}");
        }
    }
}
