use crate::tests::{load_text, problem};

const LISTENER: &str = "[[listeners]]\nmechanisms = ['OAUTHBEARER']\n";
const OAUTHBEARER: &str = "[oauthbearer]\njwks = 'keys.json'\naudiences = ['lockgate']\n";
const CONSOLE: &str =
    "console_client_id = 'c'\nconsole_authorization_url = 'https://a/start'\nconsole_token_url = 'https://a/token'\n";

/// A valid section for the issuer `name`, with changed lines. A line with only a key removes it.
fn section(name: &str, changes: &str) -> String {
    let valid =
        format!("issuer = 'https://{name}'\naudiences = ['lockgate']\nrequired_claims = ['any']\nprefix = '{name}:'");
    let is_changed = |line: &&str| changes.lines().any(|change| change.split(' ').next() == line.split(' ').next());
    let lines = valid.lines().filter(|line| !is_changed(line)).chain(changes.lines().filter(|line| line.contains('=')));
    format!("[[issuers]]\n{}\n", lines.collect::<Vec<_>>().join("\n"))
}

#[test]
fn issuer_needs_claims_and_names_of_its_own() {
    for changes in [
        "",
        "prefix\nprincipal_mapping_rules = ['RULE:(.*)/a-$1/']",
        "issuer = 'cluster.local'\njwks = 'keys.json'",
        "prefix\nprincipal_mapping_rules = ['DEFAULT']\nallowed_super_users = ['User:admin']",
    ] {
        load_text(&format!("{LISTENER}{}", section("a", changes)), &[]).expect(changes);
    }
    for (changes, start) in [
        ("issuer", "issuer` is missing"),
        ("issuer = 'http://a'", "issuer` must be an https:// URL"),
        ("issuer = 'https://a?b'", "issuer` must be an https:// URL"),
        ("jwks = 'http://a/keys'", "jwks` must begin with https://"),
        ("jwks = ''", "jwks` must not be empty"),
        ("audiences", "audiences` is empty"),
        ("required_claims", "required_claims` is missing"),
        ("required_claims = ['a=b', 'any']", "required_claims` contains \"any\""),
        ("prefix", "prefix` is missing"),
        ("prefix\nprincipal_mapping_rules = ['DEFAULT']\ngroups_claim = 'groups'", "prefix` is missing"),
        ("prefix = 'a b'", "prefix` must have at most 64 printable"),
        ("principal_mapping_rules = ['a']", "principal_mapping_rules` is invalid"),
        ("groups_claim = ''", "groups_claim` must name a claim"),
        ("allowed_super_users = ['User:a:ops']", "allowed_super_users` contains \"User:a:ops\""),
        ("allowed_super_users = ['User:admin']", "allowed_super_users` contains \"User:admin\""),
        ("keep_seconds = 1", "keep_seconds` must be at least issuers.0.refresh_seconds"),
        ("console_token_url = 'https://a'", "console_token_url` and console_client_id"),
        ("audience = 'a'", "audience` is not a setting; did you mean `issuers.0.audiences`?"),
    ] {
        let problem = problem(&format!("{LISTENER}{}", section("a", changes)));
        assert!(problem.starts_with(&format!("FILE: `issuers.0.{start}")), "{problem}");
    }
    assert!(problem(&section("a", "")).starts_with("FILE: `issuers` has no effect unless a listener"));
    assert!(problem("super_users = ['Group:a:ops']").ends_with("does not have the form User:name"));
    let many: String = (0..33).map(|number| section(&format!("a{number}"), "")).collect();
    assert_eq!(problem(&format!("{LISTENER}{many}")), "FILE: `issuers` has more than 32 sections");
}

#[test]
fn sections_do_not_share_tokens_or_names_by_accident() {
    let two = |first: &str, second: &str| format!("{LISTENER}{}{}", section("a", first), section("b", second));
    let shared = "prefix = 'a:'\nshared_prefix = true";
    for (first, second) in [("", ""), (shared, shared), ("", "issuer = 'https://a'\naudiences = ['other']")] {
        load_text(&two(first, second), &[]).expect(second);
    }
    for (first, second, start) in [
        ("", shared, "prefix` is that of `issuers.0`"),
        ("", "prefix = 'a:b:'", "prefix` overlaps"),
        ("", "prefix = 'a'", "prefix` overlaps"),
        ("", "issuer = 'https://a'", "audiences` has an audience of `issuers.0`"),
        (CONSOLE, CONSOLE, "console_client_id` is also set in `issuers.0`"),
    ] {
        let problem = problem(&two(first, second));
        assert!(problem.starts_with(&format!("FILE: `issuers.1.{start}")), "{problem}");
    }
    let both = format!("{LISTENER}{OAUTHBEARER}issuer = 'https://a'\n{}", section("a", ""));
    assert!(problem(&both).starts_with("FILE: `issuers.0.audiences` has an audience of `oauthbearer`"));
}

#[test]
fn single_sign_on_uses_the_section_with_a_client() {
    let issuer = |first: &str, second: &str| {
        let text = format!("{LISTENER}{OAUTHBEARER}issuer = 'https://a'\n{first}{}", section("b", second));
        let settings = load_text(&text, &[]).expect("valid").single_sign_on();
        settings.console_client_id.and(settings.issuer)
    };
    assert_eq!(issuer("", ""), None);
    assert_eq!(issuer(CONSOLE, "").as_deref(), Some("https://a"));
    assert_eq!(issuer("", CONSOLE).as_deref(), Some("https://b"));
}

#[test]
fn oauthbearer_with_an_issuer_for_everyone_is_valid_with_a_warning() {
    let warning = |issuer: &str| {
        load_text(&format!("{LISTENER}{OAUTHBEARER}issuer = '{issuer}'"), &[]).expect("valid").token_warning()
    };
    for issuer in ["https://accounts.google.com", "accounts.google.com", "https://token.actions.githubusercontent.com"]
    {
        assert!(warning(issuer).is_some_and(|warning| warning.contains("everyone can log in")), "{issuer}");
    }
    assert_eq!(warning("https://login.example.com"), None);
}

#[test]
fn allowed_super_users_without_effect_are_refused() {
    let oauthbearer = format!("{LISTENER}{OAUTHBEARER}issuer = 'https://a'\nallowed_super_users = ['admin']");
    assert!(problem(&oauthbearer).contains("`oauthbearer.allowed_super_users` contains \"admin\"; it takes only"));
    let with_sasl = "[[listeners]]\nallowed_super_users = ['User:admin']";
    assert!(problem(with_sasl).contains("`listeners.0.allowed_super_users` has no effect"));
}
