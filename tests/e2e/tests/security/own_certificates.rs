//! Listeners with certificates of a company's PKI, which clients verify with the CA that is published beside the address.

use std::fs;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Brokers, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;
use serde_json::{Value, json};

/// `issue ROOT NAME` makes a root, and a certificate for this host name: `ROOT.chain` has both, `ROOT.leaf` only the certificate.
const ISSUE: &str = r#"issue() {
    key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc'
    openssl req -x509 $key -keyout $1.ca.key -out $1.pem -subj /CN=$1
    openssl req $key -keyout $1.key -subj /CN=broker -addext subjectAltName=DNS:$2,IP:127.0.0.1 |
        openssl x509 -req -copy_extensions copy -CA $1.pem -CAkey $1.ca.key -out $1.leaf
    cat $1.leaf $1.pem >$1.chain
}"#;
/// Counts the brokers that a client reaches with the config in `app.properties`, which is for librdkafka.
const COUNT_BROKERS: &str = "kcat -F app.properties -L | grep ' brokers:'";

fn company() -> Result<Prompt> {
    let prompt = Prompt::new(ISSUE.to_owned())?;
    prompt.run("issue root localhost; echo 'correct horse' >password")?;
    Ok(prompt)
}

fn use_cluster(prompt: &mut Prompt, folder: &std::path::Path) {
    prompt.setup += &format!("\nexport LOCKGATE_CLUSTER=file://{}", folder.display());
}

/// The lines of a listener's section for these files in the prompt's folder.
fn certificate_lines(prompt: &Prompt, certificate: &str, key: &str) -> String {
    let folder = prompt.folder.path();
    format!("certificate_file = {:?}\nkey_file = {:?}", folder.join(certificate), folder.join(key))
}

fn published_listeners(cluster: &Cluster) -> Result<Vec<Value>> {
    let description: Value = serde_json::from_str(&cluster.object("public/cluster.json")?)?;
    description["listeners"].as_array().cloned().context("no listeners")
}

fn restart_with(broker: &mut Broker, change: impl Fn(String) -> String) -> Result<()> {
    broker.stop()?;
    fs::write(broker.config_path(), change(fs::read_to_string(broker.config_path())?))?;
    broker.start_again()?;
    ensure!(!broker.log_text().contains("startup checks timed out"), "{}", broker.log_tail());
    Ok(())
}

#[test]
fn only_listener_has_a_certificate_of_the_company() -> Result<()> {
    let mut prompt = company()?;
    prompt.run("cp root.chain broker.pem; cp root.key broker.key")?;
    let listener = vec![certificate_lines(&prompt, "broker.pem", "broker.key")];
    let mut broker = Broker::start(&Options { listener, ..Options::default() })?;
    use_cluster(&mut prompt, broker.data());

    step("use the cluster by its URL");
    prompt.run(
        "lockgate topic create orders; echo hello | lockgate produce orders; lockgate cluster ca | cmp - root.pem",
    )?;
    prompt.run(&format!("lockgate cluster ca --listener http | cmp - {}", broker.ca_path().display()))?;
    prompt.prints(&format!("kcat -F {}/admin/client.properties -L", broker.data().display()), "orders")?;
    let terraform = Terraform::new(&format!(
        "provider \"lockgate\" {{\n  cluster = \"file://{}\"\n  listener = \"clients\"\n}}\n\
         data \"lockgate_cluster\" \"this\" {{}}\noutput \"cluster\" {{ value = data.lockgate_cluster.this }}\n",
        broker.data().display()
    ))?;
    terraform.apply()?;
    let root = prompt.run("cat root.pem")?;
    ensure!(terraform.outputs()?.to_string().contains(&json!(root).to_string()), "the provider shows another CA");

    step("replace the certificate by one of another root, without a restart");
    let operator = Operator::of(&broker)?;
    operator.create_topic("before", Partitions(1), &[])?;
    prompt.run("issue next localhost; cp next.chain broker.pem; cp next.key broker.key")?;
    broker.reload()?;
    prompt.until("lockgate cluster ca | cmp - next.pem; lockgate topic list", "orders")?;
    prompt.fails("lockgate topic list --tls-ca-file root.pem", "not signed by the CA in use")?;

    step("connect again with a client that has read the former CA");
    broker.stop()?;
    broker.start_again()?;
    operator.wait(operator.admin().describe_cluster())?;
    ensure!(operator.admin().password_rotations() == 0);

    step("name the CA of a certificate whose root is not published");
    prompt.run("cp next.leaf broker.pem")?;
    broker.reload()?;
    prompt.until("lockgate cluster ca 2>&1 || true", "set its ca_file")?;
    prompt.prints("lockgate topic list --tls-ca-file next.pem", "orders")?;
    Ok(())
}

#[test]
fn check_refuses_a_certificate_that_locks_administrators_out() -> Result<()> {
    let prompt = company()?;
    prompt.run("issue other other.example.com")?;
    let check = |lines: &str| -> Result<String> {
        let config = format!("[[listeners]]\nadvertised = 'localhost:9093'\n{lines}\n");
        fs::write(prompt.folder.path().join("lockgate.toml"), config)?;
        prompt.run("set +x; lockgate check-config lockgate.toml 2>&1 || echo \"status $?\"")
    };

    let leaf = certificate_lines(&prompt, "root.leaf", "root.key");
    for (lines, reason) in [
        (leaf.clone(), "would lock out commands and the provider"),
        (format!("{leaf}\nca_file = 'other.pem'"), "none of its CAs has signed"),
        (certificate_lines(&prompt, "other.chain", "other.key"), "lacks localhost in its subjectAltName"),
        (certificate_lines(&prompt, "root.pem", "root.ca.key"), "is marked as a CA"),
        ("ca_file = 'root.pem'".to_owned(), "has no effect without certificate_file"),
    ] {
        let output = check(&lines)?;
        ensure!(output.contains(reason) && output.contains("status 64"), "{lines}\n{output}");
    }

    let output = check(&format!("{leaf}\nca_file = 'root.pem'"))?;
    ensure!(!output.contains("status") && !output.contains("warning"), "{output}");
    let output = check(&format!("{leaf}\n[[listeners]]\nname = 'own'\nbind = '127.0.0.1:9095'"))?;
    ensure!(!output.contains("status") && output.contains("warning: listeners.0"), "{output}");
    Ok(())
}

#[test]
fn rolling_restarts_add_a_listener_and_change_a_certificate() -> Result<()> {
    let mut prompt = company()?;
    let mut cluster = Cluster::start(Brokers(2), &Options::default())?;
    use_cluster(&mut prompt, &cluster.bucket());
    roll(&mut cluster, &prompt).with_context(|| cluster.log_tails())
}

fn roll(cluster: &mut Cluster, prompt: &Prompt) -> Result<()> {
    prompt.run(
        "lockgate topic create orders --partitions 8
        lockgate user create billing --password-file password
        lockgate acl create -p User:billing -o All -t orders",
    )?;
    let lines = certificate_lines(prompt, "root.chain", "root.key");
    let root = prompt.run("cat root.pem")?;
    let configure = |flags: &str| {
        prompt.run(&format!(
            "rm -f lockgate-ca.pem
            lockgate client-config {flags} --user billing --password-file password --format librdkafka >app.properties
            grep bootstrap.servers app.properties"
        ))
    };

    step("add a listener, the controller last");
    let controller = cluster.controller()?;
    for (count, number) in [(1, 1 - controller), (2, controller)] {
        let section = format!("\n[[listeners]]\nname = 'company'\nbind = '127.0.0.1:0'\n{lines}\n");
        restart_with(&mut cluster.brokers[number], |config| config + &section)?;
        let listeners = published_listeners(cluster)?;
        ensure!(listeners[0]["name"] == "clients" && listeners[1]["name"] == "company", "{listeners:?}");
        ensure!(listeners[1]["addresses"].as_array().map(Vec::len) == Some(count), "{listeners:?}");
        ensure!(listeners[1]["trust"] == json!({"cluster_ca": false, "system_ca": false, "certificates": [root]}));
        prompt.prints("lockgate topic list --listener company", "orders")?;
        cluster.settled()?;
    }

    step("configure clients for each listener");
    for (flags, listener) in ["", "--listener company"].into_iter().zip(published_listeners(cluster)?) {
        let addresses: Vec<String> = serde_json::from_value(listener["addresses"].clone())?;
        ensure!(configure(flags)?.trim() == format!("bootstrap.servers={}", addresses.join(",")), "{listener}");
        prompt.prints(COUNT_BROKERS, "2 brokers")?;
    }
    prompt.run("cmp lockgate-ca.pem root.pem")?;
    prompt.run(&Guide::read("docs/cluster-access.md")?.section("## Listeners")?.block("shell")?)?;
    prompt.fails("lockgate topic list --listener other", "it has clients, company")?;

    step("give the first listener the company's certificate too");
    for number in 0..2 {
        let first = "name = \"clients\"";
        restart_with(&mut cluster.brokers[number], |config| config.replacen(first, &format!("{first}\n{lines}"), 1))?;
        let trust = &published_listeners(cluster)?[0]["trust"];
        ensure!(*trust == json!({"cluster_ca": number == 0, "system_ca": false, "certificates": [root]}), "{trust}");

        // These records reach both brokers, which have different CAs after the first restart.
        prompt.run("lockgate cluster status --wait-balanced --brokers 2; seq 100 | lockgate produce orders")?;
        configure("")?;
        let count = format!("count {}", 100 * (number + 1));
        prompt.prints("echo count $(kcat -F app.properties -C -t orders -e | wc -l)", &count)?;
    }
    Ok(())
}

#[test]
fn command_on_a_brokers_machine_needs_no_load_balancer() -> Result<()> {
    // The balancer accepts connections and never answers, as seen from a machine behind it.
    let balancer = std::net::TcpListener::bind("127.0.0.1:0")?;
    let servers = format!("bootstrap_servers = ['{}']", balancer.local_addr()?);
    let options = Options { cluster: vec![servers], ..Options::default() };
    let cluster = Cluster::of_folder(Brokers(1), |_| options.clone())?;

    // The command runs in a mount namespace, where the broker's config is that of the machine.
    let prompt = Prompt::new(format!(
        r#"on_broker() {{
            unshare --map-root-user --mount sh -ec 'mount -t tmpfs none /etc; mkdir /etc/lockgate
                cp {} /etc/lockgate/lockgate.toml; echo 127.0.0.1 localhost >/etc/hosts; exec "$@"' sh "$@"
        }}"#,
        cluster.brokers[0].config_path().display()
    ))?;
    prompt.run("on_broker lockgate topic create orders; echo hello | on_broker lockgate produce orders")?;
    prompt.prints("on_broker lockgate topic list", "orders")?;

    let config = prompt.run("on_broker lockgate client-config --user admin")?;
    ensure!(config.contains(&format!("bootstrap.servers={}\n", balancer.local_addr()?)), "{config}");
    Ok(())
}

#[test]
fn reload_keeps_a_certificate_that_is_better_than_the_new_one() -> Result<()> {
    let mut prompt = company()?;
    prompt.run(
        "sign() { openssl req -new -key root.key -subj /CN=broker -addext subjectAltName=$2 |
            openssl x509 -req -copy_extensions copy -CA root.pem -CAkey root.ca.key -days $3 | cat - root.pem >$1; }
        sign misnamed DNS:other.invalid 30; sign expired DNS:localhost,IP:127.0.0.1 -1
        issue other other.invalid; cp root.chain broker.pem",
    )?;
    let listener = vec![certificate_lines(&prompt, "broker.pem", "root.key")];
    let mut broker = Broker::start(&Options { listener, ..Options::default() })?;
    use_cluster(&mut prompt, broker.data());
    prompt.run("lockgate topic create orders")?;
    let log = format!("cat {:?}", broker.log_path());

    for (file, reason) in [("misnamed", "in its subjectAltName"), ("expired", "its certificate has expired")] {
        prompt.run(&format!("cp {file} broker.pem"))?;
        broker.reload()?;
        prompt.until(&log, reason)?;
        prompt.prints("lockgate topic list", "orders")?;
    }

    step("accept a CA file that also has a former CA");
    prompt.prints(
        "cat other.pem root.pem >got.pem; lockgate client-config --user admin --ca-file got.pem 2>&1",
        "also has a CA",
    )?;

    step("replace a certificate by one with the same defect");
    broker.stop()?;
    prompt.run(
        "openssl req -x509 -new -key root.key -subj /CN=self -addext subjectAltName=DNS:other.invalid >broker.pem",
    )?;
    broker.start_again()?;
    prompt.run("cp misnamed broker.pem")?;
    broker.reload()?;
    prompt.until("lockgate cluster ca | cmp - root.pem && echo same", "same")?;
    Ok(())
}
