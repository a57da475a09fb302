//! Tests typos in a configuration file that do not cause a syntax error.

use super::*;

#[test]
fn no_slip_in_the_example_of_the_readme_goes_unnoticed() {
    let mut paragraphs = include_str!("../../../../README.md").split("\n\n");
    let example = paragraphs.find(|text| text.starts_with(r#"    {"event_handlers""#)).unwrap();
    let scratch = Scratch::new();
    let (intended, usual_warnings) = scratch.load(example).unwrap();
    assert_eq!([intended.event_handlers.len(), intended.checks.len(), intended.leader.len()], [1; 3]);
    let mut num_accepted = 0;
    for (at, sign) in example.match_indices(['{', '}', '[', ']', ',', ':', '"']) {
        let is_in_text = example[..at].matches('"').count() % 2 == 1;
        if is_in_text && sign != "\"" {
            continue;
        }
        for count in [0, 2] {
            let changed = [&example[..at], &sign.repeat(count), &example[at + 1..]].concat();
            let Ok((config, warnings)) = scratch.load(&changed) else { continue };
            let has_new_warning = warnings.iter().any(|warning| !usual_warnings.contains(warning));
            assert!(has_new_warning || config == intended, "{changed}");
            num_accepted += 1;
        }
    }
    assert!(num_accepted > 0, "a doubled closing brace does not prevent the start");
}

#[test]
fn ignored_text_is_found_at_every_depth() {
    let scratch = Scratch::new();
    for (text, description, is_vital) in [
        (r#"{}}"#, "after the JSON object", false),
        (r#"{}, "tags": {"role": "leader"}}"#, "after the JSON object", false),
        (r#"{}, "Leader" : {}}"#, "after the JSON object", true),
        (r#"{} {"checks": {}}"#, "after the JSON object", true),
        (r#"{"leader": {}, "leader": {}}"#, "key 'leader'", true),
        (r#"{"checks": {}, "checks": {}}"#, "key 'checks'", true),
        (r#"{"tags": {"leader": "a", "leader": "b"}}"#, "key 'tags.leader'", false),
        (r#"{"leader": {"a": {}, "a": {"voters": 3}}}"#, "key 'leader.a'", false),
        (r#"{"leader": {"a": {"voters": 1, "voters": 3}}}"#, "key 'leader.a.voters'", false),
        (r#"{"checks": {"a": {"script": "x", "script": "y"}}}"#, "key 'checks.a.script'", false),
    ] {
        let flags = Flags::for_config_path(&scratch.file("one.json", text));
        let loaded = AgentConfig::load_with_sources(&flags, true).unwrap();
        let [ignored] = loaded.sources.ignored_texts() else { panic!("{text}") };
        assert!(ignored.description.contains(description), "{text}: {ignored:?}");
        assert_eq!(ignored.is_vital, is_vital, "{text}");
        assert_eq!(loaded.warnings, [format!("Warning: {}", ignored.description)]);
    }
}

#[test]
fn secret_that_a_mistake_has_lost_prevents_the_start() {
    const KEY: &str = "cg8StVXbQJ0gPvMd9o7yrg==";
    const IGNORED: Result<&str, &str> = Err("Look for a surplus brace or a repeated key");
    const NO_EFFECT: Result<&str, &str> = Ok("is empty and has no effect");
    let scratch = Scratch::new();
    for (text, flag, expected) in [
        (r#"{"tags": {}}, "encrypt_key": "KEY"}"#, "", IGNORED),
        (r#"{} {"Keyring_File" : "ring"}"#, "", IGNORED),
        (r#"{}, "tags": {"url": "a:b"}, "encrypt_key_file": "key"}"#, "", IGNORED),
        (r#"{"encrypt_key": "KEY"}, "rpc_auth": "secret"}"#, "", IGNORED),
        (r#"{"encrypt_key": "KEY", "encrypt_key": ""}"#, "", IGNORED),
        (r#"{"rpc_auth": "secret", "rpc_auth": null}"#, "", IGNORED),
        (r#"{"rpc_addr": "0.0.0.0", "rpc_auth": ""}"#, "", Err("other hosts could control this agent")),
        ("{}", "-encrypt=", Err("-encrypt is empty")),
        ("{}", "-keyring-file=", Err("-keyring-file is empty")),
        (r#"{"encrypt_key": "KEY"}"#, "-encrypt=", Ok("")),
        (r#"{}, "encrypt_key": "KEY"}"#, "-encrypt=KEY", Ok("after the JSON object")),
        (r#"{}, "encrypt_key": "", "rpc_auth": null}"#, "", Ok("after the JSON object")),
        (r#"{"encrypt_key": "KEY"}}"#, "", Ok("after the JSON object")),
        (r#"{"encrypt_key": "", "encrypt_key": "KEY"}"#, "", Ok("is set again")),
        (r#"{"tags": {"rpc_auth": "a", "rpc_auth": "b"}}"#, "", Ok("is set again")),
        (r#"{"encrypt_key": ""}"#, "", NO_EFFECT),
        (r#"{"rpc_auth": ""}"#, "", NO_EFFECT),
        (r#"{"rpc_addr": "0.0.0.0", "rpc_auth": "", "rpc_users": []}"#, "", NO_EFFECT),
    ] {
        let file = format!("-config-file={}", scratch.file("one.json", text.replace("KEY", KEY)));
        let flag = flag.replace("KEY", KEY);
        let arguments: Vec<&str> = [&*file, &*flag].into_iter().filter(|it| !it.is_empty()).collect();
        match (build(&arguments), expected) {
            (Ok((_, warnings)), Ok(part)) => {
                assert!(warnings.concat().contains(part), "{text}: {warnings:?}")
            }
            (Err(why), Err(part)) => assert!(why.to_string().contains(part), "{text} {flag}: {why}"),
            (found, _) => panic!("{text} {flag}: {:?}", found.map(|(_, warnings)| warnings)),
        }
    }
}

#[test]
fn doubtful_handlers_cause_a_warning() {
    let scratch = Scratch::new();
    for (first, second, expected) in [
        (r#""query:a=x""#, r#""user,query:a=y""#, "both 'web.json' and 'web.old.json' handle the query 'a'"),
        (r#""query:a=x", "query:a=y""#, r#""query:b=y""#, ""),
        (r#""query=x", "user:a=x""#, r#""query=y", "user:a=y""#, ""),
        (r#""query:load = uptime""#, "", "the name 'load ', which ends with a space"),
        (r#""user: = x""#, "", "the name ' ', which ends with a space"),
        (r#""user:deploy prod=test a = b""#, "", ""),
    ] {
        for (name, handlers) in [("web.json", first), ("web.old.json", second)] {
            scratch.file(name, format!(r#"{{"event_handlers": [{handlers}]}}"#));
        }
        let folder = format!("{}/", scratch.0.path().display());
        let (_, warnings) = AgentConfig::load(&Flags::for_config_path(&folder), true).unwrap();
        assert_eq!(warnings.len(), usize::from(!expected.is_empty()), "{first}: {warnings:?}");
        assert!(warnings.concat().replace(&folder, "").contains(expected), "{warnings:?}");
    }
    assert!(load_error(&["-event-handler=member-join = x"]).contains("write no spaces around '='"));
}
