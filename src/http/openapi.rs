//! The OpenAPI description of the HTTP front.
//!
//! Invariant: `openapi.json` has every path, method and field that exists, and no others. The tests
//! here compare it with the routes and with real answers, and `tests/server/openapi.rs` has a tool
//! send requests that are generated from it.

/// The description, as JSON.
pub(crate) fn document() -> &'static str {
    include_str!("openapi.json")
}

#[cfg(test)]
mod tests {
    use hyper::Method;
    use ringdove_protocol::wire::{
        ChangeOutcome, ChangePage, ChangedKey, FeedCursor, Finding, HintStats, LogStats,
        MemberInfo, PartitionInfo, RingInfo, RingMember, Status,
    };
    use serde::Serialize;
    use serde_json::{Value, json};

    use super::*;
    use crate::http::problem::Problem;
    use crate::http::route::Route;

    fn parsed() -> Value {
        serde_json::from_str(document()).expect("JSON")
    }

    #[test]
    fn every_path_has_the_methods_of_its_route() {
        let document = parsed();
        for (path, item) in document["paths"].as_object().unwrap() {
            let named = path.replace("{bucket}", "b").replace("{key}", "k");
            let named = named.replace("{pattern}", "b*");
            let route = Route::of(&named).unwrap_or_else(|_| panic!("{path} is no route"));
            for method in [Method::GET, Method::HEAD, Method::PUT, Method::POST, Method::DELETE] {
                let described = item.get(method.as_str().to_lowercase()).is_some();
                // HEAD works wherever GET does, but is documented only where it is useful.
                let takes = route.allows_method(&method) && (method != Method::HEAD || described);
                assert_eq!(described, takes, "{method} {path}");
            }
        }
        let count = document["paths"].as_object().unwrap().len();
        assert_eq!(count, 37, "a new route needs a path here, and a line in this test");
    }

    /// A regular expression for all numbers up to `largest`, which has 20 digits.
    fn up_to(largest: u64) -> String {
        let digits = largest.to_string();
        let mut all = vec!["[0-9]{0,19}".to_owned()];
        for (at, digit) in digits.char_indices() {
            let (least, rest) = (if at == 0 { '1' } else { '0' }, digits.len() - at - 1);
            let smaller = match digit as u8 - least as u8 {
                0 => continue,
                1 => least.to_string(),
                _ => format!("[{least}-{}]", (digit as u8 - 1) as char),
            };
            let rest = if rest == 0 { String::new() } else { format!("[0-9]{{{rest}}}") };
            all.push(format!("{}{smaller}{rest}", &digits[..at]));
        }
        format!("^({}|{digits})$", all.join("|"))
    }

    #[test]
    fn every_cursor_is_described() {
        let document = parsed();
        assert_eq!(document["components"]["schemas"]["Cursor"]["pattern"], up_to(u64::MAX));
        let list = &document["paths"]["/v1/kv/{bucket}"]["get"]["parameters"];
        assert_eq!(list[4]["schema"]["$ref"], "#/components/schemas/KeyCursor");
        assert_eq!(list[5]["schema"]["minimum"], 0, "limit=0 is answered");
    }

    /// Panics unless an answer has the fields of its schema, and no others.
    fn compare(name: &str, schema: &Value, answer: &Value) {
        if let Some(part) = schema["$ref"].as_str() {
            let part = part.rsplit('/').next().unwrap();
            return compare(part, &parsed()["components"]["schemas"][part], answer);
        }
        if let Some(items) = answer.as_array() {
            assert!(!items.is_empty(), "{name} needs an item to compare");
            return compare(name, &schema["items"], &items[0]);
        }
        let Some(fields) = answer.as_object() else { return };
        let properties = schema["properties"].as_object().unwrap_or_else(|| panic!("{name}"));
        for (field, value) in fields {
            let described = properties.get(field).unwrap_or_else(|| panic!("{name} lacks {field}"));
            compare(&format!("{name}.{field}"), described, value);
        }
        for field in schema["required"].as_array().unwrap() {
            assert!(fields.contains_key(field.as_str().unwrap()), "{name} has no {field}");
        }
    }

    fn check(name: &str, answer: &impl Serialize) {
        let schema = json!({"$ref": format!("#/components/schemas/{name}")});
        compare(name, &schema, &serde_json::to_value(answer).unwrap());
    }

    #[test]
    fn schemas_have_the_fields_of_the_answers() {
        let some = || vec![String::from("a")];
        check(
            "Status",
            &Status {
                moves: some(),
                missing: some(),
                sentences: some(),
                node_hints: HintStats::default(),
                node_log: LogStats::default(),
                node_disk_full_in_s: Some(1),
                ..Status::default()
            },
        );
        let partition = PartitionInfo {
            first: 0,
            slots: 1,
            owners: some(),
            change: String::new(),
            goal: some(),
            former: some(),
            since: 0,
        };
        let member = RingMember { name: String::new(), weight: 1, fair: 1, staged: false };
        let (partitions, members) = (vec![partition], vec![member]);
        check("Ring", &RingInfo { partitions, members, ..RingInfo::default() });
        let member = MemberInfo {
            name: String::new(),
            id: String::new(),
            addr: String::new(),
            zone: String::new(),
            state: "UN".to_owned(),
            leader: false,
            me: true,
            number: 1,
            share_percent: String::new(),
            seen_ms: None,
            note: String::new(),
            weight: 1,
        };
        check("Members", &[member]);
        let text = String::new;
        let finding = Finding {
            grade: text(),
            code: text(),
            what: text(),
            since_ms: None,
            members: some(),
            next: text(),
        };
        check("Findings", &[finding]);
        check("Changed", &ChangeOutcome { epoch: 1, changed: true, partitions: 0, paused: false });
        check(
            "Renewed",
            &serde_json::from_str::<Value>(&crate::render::renewed_json(1, 0, 2, true)).unwrap(),
        );
        let mut page =
            ChangePage::new(vec![ChangedKey::new("b", "k", true)], FeedCursor::seal(vec![1]));
        page.missing = some();
        let page = crate::http::feed::page_response(&page, 2);
        check("ChangePage", &serde_json::from_slice::<Value>(page.body()).unwrap());
        let policies = crate::render::policies_json(&[("a*".parse().unwrap(), Default::default())]);
        check("Policies", &serde_json::from_str::<Value>(&policies).unwrap());
        let problem: Value = serde_json::from_str(&Problem::stopping().document()).unwrap();
        check("Problem", &problem);
    }
}
