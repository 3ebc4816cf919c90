//! The cells that are more than one field. Each gets an object and the time of the table.

use serde_json::Value;

use crate::Object;
use crate::print::jsonpath::text;

/// A value as text; empty for null.
pub(super) fn shown(value: &Value) -> String {
    if value.is_null() { String::new() } else { text(value) }
}

pub(super) fn or(text: String, unset: &str) -> String {
    if text.is_empty() { unset.to_owned() } else { text }
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// One field of each item that has it.
pub(super) fn each(items: &[Value], field: &str) -> Vec<String> {
    items.iter().map(|it| shown(&it[field])).filter(|it| !it.is_empty()).collect()
}

fn milliseconds(time: &Value) -> Option<i64> {
    Some(time.as_str()?.parse::<jiff::Timestamp>().ok()?.as_millisecond())
}

/// The age of a timestamp; empty if it is none.
pub(super) fn since(time: &Value, now_ms: i64) -> String {
    milliseconds(time).map(|then| duration((now_ms - then) / 1000)).unwrap_or_default()
}

/// Two or three digits: a second unit appears only while the first one is small.
fn duration(seconds: i64) -> String {
    const MINUTE: (i64, &str) = (60, "m");
    const HOUR: (i64, &str) = (3_600, "h");
    const DAY: (i64, &str) = (86_400, "d");
    const YEAR: (i64, &str) = (365 * DAY.0, "y");
    let steps = [
        (2 * MINUTE.0, (1, "s"), None),
        (10 * MINUTE.0, MINUTE, Some((1, "s"))),
        (3 * HOUR.0, MINUTE, None),
        (8 * HOUR.0, HOUR, Some(MINUTE)),
        (2 * DAY.0, HOUR, None),
        (8 * DAY.0, DAY, Some(HOUR)),
        (2 * YEAR.0, DAY, None),
        (8 * YEAR.0, YEAR, Some(DAY)),
    ];
    let seconds = seconds.max(0);
    let (_, (size, unit), finer) =
        steps.into_iter().find(|it| seconds < it.0).unwrap_or((0, YEAR, None));
    let rest = finer.map(|(finer, unit)| (seconds % size / finer, unit)).filter(|it| it.0 > 0);
    format!(
        "{}{unit}{}",
        seconds / size,
        rest.map(|it| format!("{}{}", it.0, it.1)).unwrap_or_default()
    )
}

fn pair_list(map: &Value) -> Vec<String> {
    map.as_object().into_iter().flatten().map(|(key, it)| format!("{key}={}", text(it))).collect()
}

/// Labels as `a=b,c=d`.
pub(crate) fn pairs(labels: &Value) -> String {
    or(pair_list(labels).join(","), "<none>")
}

pub(super) fn selector(selector: &Value) -> String {
    let mut terms = pair_list(&selector["matchLabels"]);
    for expression in items(&selector["matchExpressions"]) {
        let (key, operator) = (shown(&expression["key"]), shown(&expression["operator"]));
        let mut values = Vec::from_iter(items(&expression["values"]).iter().map(text));
        values.sort();
        terms.push(match &*operator {
            "Exists" => key,
            "DoesNotExist" => format!("!{key}"),
            _ => format!("{key} {} ({})", operator.to_lowercase(), values.join(",")),
        });
    }
    terms.sort_by_key(|it| it.trim_start_matches('!').split(['=', ' ']).next().map(str::to_owned));
    or(terms.join(","), "<none>")
}

/// The first few, and how many more there are.
fn some(all: &[String], most: usize, separator: &str) -> String {
    let first = all[..all.len().min(most)].join(separator);
    if all.len() > most { format!("{first} + {} more...", all.len() - most) } else { first }
}

pub(super) fn ready_replicas(it: &Object, _: i64) -> String {
    format!("{}/{}", it.number("/status/readyReplicas"), it.number("/spec/replicas"))
}

pub(super) fn job_status(job: &Object, _: i64) -> String {
    let first = |names: &[&'static str]| names.iter().copied().find(|it| job.has_condition(it));
    let status = first(&["Complete", "Failed"]).or(job.is_terminating().then_some("Terminating"));
    let status = status.or_else(|| first(&["Suspended", "FailureTarget", "SuccessCriteriaMet"]));
    status.unwrap_or("Running").to_owned()
}

pub(super) fn completions(job: &Object, _: i64) -> String {
    let (done, parallel) = (job.number("/status/succeeded"), job.number("/spec/parallelism"));
    match job.json["spec"]["completions"].as_i64() {
        None if parallel > 1 => format!("{done}/1 of {parallel}"),
        wanted => format!("{done}/{}", wanted.unwrap_or(1)),
    }
}

pub(super) fn job_duration(job: &Object, now_ms: i64) -> String {
    let status = &job.json["status"];
    since(&status["startTime"], milliseconds(&status["completionTime"]).unwrap_or(now_ms))
}

pub(super) fn suspend(it: &Object, _: i64) -> String {
    let suspend = it.json["spec"]["suspend"].as_bool();
    suspend.map_or("<unset>", |it| if it { "True" } else { "False" }).to_owned()
}

pub(super) fn controller(it: &Object, _: i64) -> String {
    let Some(owner) = it.controller() else { return "<none>".to_owned() };
    let group = shown(&owner["apiVersion"]).split_once('/').map(|it| format!(".{}", it.0));
    let kind = shown(&owner["kind"]).to_lowercase();
    format!("{kind}{}/{}", group.unwrap_or_default(), shown(&owner["name"]))
}

pub(super) fn scale_target(it: &Object, _: i64) -> String {
    format!("{}/{}", it.text("/spec/scaleTargetRef/kind"), it.text("/spec/scaleTargetRef/name"))
}

pub(super) fn metrics(it: &Object, _: i64) -> String {
    let metric = |(at, spec): (usize, &Value)| {
        let mut fields = spec.as_object().into_iter().flatten();
        let Some((source, spec)) = fields.find(|it| it.1.is_object()) else { return String::new() };
        let fields = [("averageUtilization", "%"), ("averageValue", ""), ("value", "")];
        let wanted = fields.into_iter().find(|it| !spec["target"][it.0].is_null());
        let (field, unit) = wanted.unwrap_or_default();
        let now = &it.json["status"]["currentMetrics"][at][source]["current"][field];
        let now = if now.is_null() { "<unknown>".to_owned() } else { text(now) + unit };
        let name = spec["name"].as_str().map(|name| format!("{name}: ")).unwrap_or_default();
        let is_average = field == "averageValue" && ["object", "external"].contains(&&**source);
        let end = if is_average { " (avg)" } else { unit };
        format!("{name}{now}/{}{end}", shown(&spec["target"][field]))
    };
    or(
        some(&Vec::from_iter(it.list("/spec/metrics").iter().enumerate().map(metric)), 2, ", "),
        "<none>",
    )
}

pub(super) fn balancers(it: &Object, _: i64) -> String {
    let address = |it: &Value| or(shown(&it["ip"]), &shown(&it["hostname"]));
    let all = it.list("/status/loadBalancer/ingress").iter().map(address);
    Vec::from_iter(std::collections::BTreeSet::from_iter(all)).join(",")
}

pub(super) fn external_ips(service: &Object, now_ms: i64) -> String {
    let own = service.list("/spec/externalIPs").iter().map(text);
    let all = [balancers(service, now_ms)].into_iter().filter(|it| !it.is_empty()).chain(own);
    match service.text("/spec/type") {
        "ExternalName" => service.text("/spec/externalName").to_owned(),
        "LoadBalancer" => or(Vec::from_iter(all).join(","), "<pending>"),
        _ => or(Vec::from_iter(all).join(","), "<none>"),
    }
}

pub(super) fn service_ports(service: &Object, _: i64) -> String {
    let port = |it: &Value| {
        let node = it["nodePort"].as_i64().map(|port| format!(":{port}")).unwrap_or_default();
        format!("{}{node}/{}", it["port"], shown(&it["protocol"]))
    };
    or(Vec::from_iter(service.list("/spec/ports").iter().map(port)).join(","), "<none>")
}

pub(super) fn endpoints(it: &Object, _: i64) -> String {
    let mut all = Vec::new();
    for subset in it.list("/subsets") {
        let (addresses, ports) = (each(items(&subset["addresses"]), "ip"), items(&subset["ports"]));
        all.extend(addresses.iter().filter(|_| ports.is_empty()).cloned());
        for port in each(ports, "port") {
            let host = |ip: &String| if ip.contains(':') { format!("[{ip}]") } else { ip.clone() };
            all.extend(addresses.iter().map(|ip| format!("{}:{port}", host(ip))));
        }
    }
    if it.list("/subsets").is_empty() { "<none>".to_owned() } else { some(&all, 3, ",") }
}

pub(super) fn slice_ports(it: &Object, _: i64) -> String {
    or(some(&each(it.list("/ports"), "port"), 3, ","), "<unset>")
}

pub(super) fn slice_addresses(it: &Object, _: i64) -> String {
    let all = it.list("/endpoints").iter().flat_map(|it| items(&it["addresses"])).map(text);
    or(some(&Vec::from_iter(all), 3, ","), "<unset>")
}

pub(super) fn hosts(ingress: &Object, _: i64) -> String {
    or(some(&each(ingress.list("/spec/rules"), "host"), 3, ","), "*")
}

pub(super) fn ingress_ports(ingress: &Object, _: i64) -> String {
    if ingress.list("/spec/tls").is_empty() { "80" } else { "80, 443" }.to_owned()
}

pub(super) fn quota(it: &Object, of_limits: bool) -> String {
    let (status, mut shares) = (&it.json["status"], Vec::new());
    for (name, hard) in status["hard"].as_object().into_iter().flatten() {
        if name.starts_with("limits.") == of_limits {
            shares.push(format!(
                "{name}: {}/{}",
                or(shown(&status["used"][name]), "0"),
                text(hard)
            ));
        }
    }
    shares.join(", ")
}

pub(super) fn node_status(node: &Object, _: i64) -> String {
    let is_told = node.list("/status/conditions").iter().any(|it| it["type"] == "Ready");
    let unready = if is_told { "NotReady" } else { "Unknown" };
    let cordon =
        if node.json["spec"]["unschedulable"] == true { ",SchedulingDisabled" } else { "" };
    format!("{}{cordon}", if node.has_condition("Ready") { "Ready" } else { unready })
}

pub(super) fn roles(node: &Object, _: i64) -> String {
    let labels = &node.json["metadata"]["labels"];
    let keys = labels.as_object().into_iter().flat_map(|it| it.keys());
    let roles = keys.filter_map(|it| it.strip_prefix("node-role.kubernetes.io/"));
    let roles =
        std::collections::BTreeSet::from_iter(roles.chain(labels["kubernetes.io/role"].as_str()));
    or(Vec::from_iter(roles).join(","), "<none>")
}

pub(super) fn node_address(node: &Object, kind: &str) -> String {
    let found = node.list("/status/addresses").iter().find(|it| it["type"] == kind);
    found.map_or("<none>".to_owned(), |it| shown(&it["address"]))
}

pub(super) fn access_modes(modes: &[Value]) -> String {
    let names = [
        ("ReadWriteOnce", "RWO"),
        ("ReadOnlyMany", "ROX"),
        ("ReadWriteMany", "RWX"),
        ("ReadWriteOncePod", "RWOP"),
    ];
    Vec::from_iter(names.into_iter().filter(|it| modes.contains(&it.0.into())).map(|it| it.1))
        .join(",")
}

pub(super) fn phase(it: &Object, _: i64) -> String {
    if it.is_terminating() { "Terminating" } else { it.text("/status/phase") }.to_owned()
}

pub(super) fn claim(volume: &Object, _: i64) -> String {
    match [volume.text("/spec/claimRef/namespace"), volume.text("/spec/claimRef/name")] {
        ["", ""] => String::new(),
        parts => parts.join("/"),
    }
}

pub(super) fn claimed_capacity(claim: &Object, _: i64) -> String {
    let unset = if claim.text("/spec/volumeName").is_empty() { "" } else { "0" };
    or(claim.text("/status/capacity/storage").to_owned(), unset)
}

pub(super) fn storage_class(it: &Object, _: i64) -> String {
    or(
        it.annotation("volume.beta.kubernetes.io/storage-class").to_owned(),
        it.text("/spec/storageClassName"),
    )
}

pub(super) fn class_name(class: &Object, _: i64) -> String {
    let is_default = class.annotation("storageclass.kubernetes.io/is-default-class") == "true";
    format!("{}{}", class.name(), if is_default { " (default)" } else { "" })
}

pub(super) fn first_seen(event: &Object, now_ms: i64) -> String {
    let newer = or(since(&event.json["eventTime"], now_ms), "<unknown>");
    or(since(&event.json["firstTimestamp"], now_ms), &newer)
}

pub(super) fn last_seen(event: &Object, now_ms: i64) -> String {
    let older = or(since(&event.json["lastTimestamp"], now_ms), &first_seen(event, now_ms));
    or(since(&event.json["series"]["lastObservedTime"], now_ms), &older)
}

pub(super) fn event_count(event: &Object, _: i64) -> String {
    event.number("/series/count").max(event.number("/count")).max(1).to_string()
}

pub(super) fn involved(event: &Object, _: i64) -> String {
    let kind = event.text("/involvedObject/kind").to_lowercase();
    format!("{kind}/{}", event.text("/involvedObject/name")).trim_end_matches('/').to_owned()
}

pub(super) fn source(event: &Object, _: i64) -> String {
    let part = |old, new| or(event.text(old).to_owned(), event.text(new));
    let parts = [
        part("/source/component", "/reportingComponent"),
        part("/source/host", "/reportingInstance"),
    ];
    parts.join(", ").trim_end_matches(", ").to_owned()
}

pub(super) fn role(binding: &Object, _: i64) -> String {
    format!("{}/{}", binding.text("/roleRef/kind"), binding.text("/roleRef/name"))
}

pub(super) fn subjects(binding: &Object, kind: &str) -> String {
    let name = |it: &Value| match kind {
        "ServiceAccount" => format!("{}/{}", shown(&it["namespace"]), shown(&it["name"])),
        _ => shown(&it["name"]),
    };
    Vec::from_iter(binding.list("/subjects").iter().filter(|it| it["kind"] == kind).map(name))
        .join(", ")
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_age_has_a_second_unit_while_the_first_is_small() {
        let ages = [-5, 119, 120, 599, 600, 3 * 3600 + 60, 47 * 3600, 50 * 3600, 731 * 86_400];
        let expected = ["0s", "119s", "2m", "9m59s", "10m", "3h1m", "47h", "2d2h", "2y1d"];
        assert_eq!(ages.map(super::duration), expected);
    }
}
