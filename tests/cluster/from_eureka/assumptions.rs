//! Whatever the files do not state is reported, and what they state is not.

use std::fs;

use rs_registry_testkit::TestDir;

use super::{Translation, USER, peer_yaml, run};

impl Translation {
    /// Each expected text must be part of one assumption, on stderr and in the file, and there must be no other.
    #[track_caller]
    fn assert_assumes(&self, expected: &[&str]) {
        for output in [&self.stderr, &self.text] {
            let found: Vec<&str> =
                output.lines().filter(|line| line.contains("TODO: assumed that ")).collect();
            assert_eq!(found.len(), expected.len(), "{found:#?}");
            assert!(found.iter().zip(expected).all(|(line, part)| line.contains(part)), "{found:#?}");
        }
    }
}

fn with_url(url: &str, extra: &str) -> String {
    format!("server.port: 8761\neureka.client.service-url.defaultZone: {url}\n{extra}")
}

#[test]
fn a_url_that_may_be_this_server_or_another_is_reported() {
    let pair = with_url("http://192.0.2.11:8761/eureka/", "");
    for options in ["--insecure", "--nodes a,b,c"] {
        Translation::with_options(&pair, options)
            .assert_assumes(&["192.0.2.11:8761 in the service URLs is this server"]);
    }
    for (yaml, peer) in [
        (
            with_url("https://registry.example/eureka/", "eureka.instance.hostname: a"),
            "registry.example:8761",
        ),
        (peer_yaml("a", &["old"], ""), "old:8761"),
        (peer_yaml("a", &["a", "old"], "eureka.client.register-with-eureka: false"), "old:8761"),
    ] {
        Translation::of_yaml(&yaml).assert_assumes(&[&format!("another Eureka server runs at {peer};")]);
    }
    for stated in
        [peer_yaml("a", &["a", "b", "c"], ""), peer_yaml("a", &["a"], ""), peer_yaml("a", &["localhost"], "")]
    {
        Translation::of_yaml(&stated).assert_assumes(&[]);
    }
}

#[test]
fn authentication_is_reported_unless_both_a_user_and_a_url_show_it() {
    let open_url = "http://localhost:8761/eureka/";
    let secured_url = "http://ops:hunter2@localhost:8761/eureka/";
    for yaml in [with_url(open_url, USER), with_url(secured_url, "")] {
        let node = Translation::of_yaml(&yaml);
        node.assert_assumes(&["every client sends a password"]);
        node.assert_has("auth_file = '/etc/rs-registry/auth.toml'");
    }
    Translation::of_yaml(&with_url(secured_url, USER)).assert_assumes(&[]);
}

#[test]
fn another_role_of_the_server_is_reported() {
    for key in [
        "spring.cloud.config.server.git.uri",
        "spring.cloud.gateway.discovery.locator.enabled",
        "spring.boot.admin.context-path",
        "zuul.prefix",
    ] {
        let node = Translation::of_yaml(&format!("server.port: 8761\n{key}: true"));
        node.assert_assumes(&[&format!("it has another role ({key})")]);
    }
    let client = Translation::of_yaml("server.port: 8761\nspring.boot.admin.client.url: http://admin");
    client.assert_assumes(&[]);
    client.assert_reports("If Eureka is also a config server");
}

#[test]
fn the_path_of_a_war_comes_from_its_service_url() {
    let translate =
        |path: &str, extra| Translation::of_yaml(&with_url(&format!("http://localhost:8761{path}"), extra));
    for path in ["/registry/eureka/", "/registry/eureka/v2"] {
        let node = translate(path, "");
        node.assert_has("http_base_path = '/registry'");
        node.assert_assumes(&["the server runs under /registry"]);
    }
    for path in ["/eureka/", "/eureka/v2/"] {
        let node = translate(path, "");
        node.assert_lacks("http_base_path");
        node.assert_assumes(&[]);
    }
    translate("/discovery/v2/", "").assert_assumes(&["no client uses the path \"/discovery/v2\""]);
    translate("/r/eureka", "server.servlet.context-path: /r").assert_assumes(&[]);
    translate("/war/eureka", "server.servlet.context-path: /r").assert_assumes(&["no client uses the path"]);
}

#[test]
fn files_that_spring_would_select_differently_are_reported() {
    let dir = TestDir::temporary();
    for name in ["application.yml", "application-dev.yml", "application-prod.yml"] {
        fs::write(dir.path().join(name), "server.port: 8761").unwrap();
    }
    let translate = |arguments| Translation::new(run(dir.path(), arguments, &[]));
    translate("application-prod.yml")
        .assert_assumes(&["application-prod.yml applies", "not read application.yml"]);
    translate("application-dev.yml application-prod.yml application.yml --profile prod")
        .assert_assumes(&["application-dev.yml applies"]);
    translate("./application.yml --profile prod").assert_assumes(&[]);
    fs::write(dir.path().join("bootstrap.yml"), "server.port: 8762").unwrap();
    translate("application.yml --profile prod").assert_assumes(&["not read bootstrap.yml"]);
}

#[test]
fn variables_that_are_not_read_are_reported_without_their_values() {
    let dir = TestDir::temporary();
    fs::write(dir.path().join("application.yml"), "server.port: 8761").unwrap();
    let translate = |variable| Translation::new(run(dir.path(), "application.yml", &[variable]));
    for variable in [
        ("JAVA_OPTS", "-Xmx1g -Dspring.security.user.password=hunter2"),
        ("JAVA_TOOL_OPTIONS", "-Dserver.port=9000"),
        ("SPRING_APPLICATION_JSON", r#"{"server": {"port": 9000}}"#),
        ("SPRING_CONFIG_ADDITIONAL_LOCATION", "/config/"),
    ] {
        translate(variable).assert_assumes(&[variable.0]);
    }
    translate(("JAVA_OPTS", "-server -Xmx1g")).assert_assumes(&[]);
}
