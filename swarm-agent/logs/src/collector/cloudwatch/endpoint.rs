//! The URL of CloudWatch Logs in a region, by the endpoint rules of AWS's SDKs.

use swarm_go::value::boolean;

use super::credentials::setting;
use crate::collector::environment::Environment;
use crate::collector::protocol::Failure;

/// The prefix of a partition's regions, its domain, and its dual-stack domain.
const PARTITIONS: [(&str, [&str; 2]); 6] = [
    ("cn-", ["amazonaws.com.cn", "api.amazonwebservices.com.cn"]),
    ("eusc-", ["amazonaws.eu", "api.amazonwebservices.eu"]),
    ("eu-isoe-", ["cloud.adc-e.uk", "api.cloud-aws.adc-e.uk"]),
    ("us-iso-", ["c2s.ic.gov", "api.aws.ic.gov"]),
    ("us-isob-", ["sc2s.sgov.gov", "api.aws.scloud"]),
    ("us-isof-", ["csp.hci.ic.gov", "api.aws.hci.ic.gov"]),
];

/// The node's choice among a region's endpoints.
#[derive(Clone, Copy, Debug)]
pub(super) struct Variant {
    fips: bool,
    dual_stack: bool,
}

impl Variant {
    pub(super) fn of(environment: &Environment) -> Result<Self, Failure> {
        let is_on = |name: &str| {
            let read = setting(environment, name)?.map_or(Some(false), |it| boolean(&it));
            read.ok_or_else(|| Failure::Temporary(format!("{name} is neither true nor false")))
        };
        Ok(Self {
            fips: is_on("AWS_USE_FIPS_ENDPOINT")?,
            dual_stack: is_on("AWS_USE_DUALSTACK_ENDPOINT")?,
        })
    }

    pub(super) fn url(self, region: &str) -> String {
        let partition = PARTITIONS.iter().find(|it| region.starts_with(it.0));
        let domains = partition.map_or(["amazonaws.com", "api.aws"], |it| it.1);
        let is_fips_anyway = region.starts_with("us-gov-") && !self.dual_stack;
        let service = if self.fips && !is_fips_anyway {
            "logs-fips"
        } else {
            "logs"
        };
        let domain = domains[usize::from(self.dual_stack)];
        format!("https://{service}.{region}.{domain}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only chooses the URL. Nothing is sent.
    #[test]
    fn the_endpoint_follows_the_partition_the_variables_and_the_profile() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "[profile p]\nuse_fips_endpoint = true\n").unwrap();
        let url = |region, words: &str| {
            let words = format!("CONFIG_FILE={} {words}", file.path().display());
            let pairs = words.split(' ').filter_map(|word| word.split_once('='));
            let environment = Environment {
                variables: pairs
                    .map(|it| (format!("AWS_{}", it.0), it.1.into()))
                    .collect(),
                ..Environment::default()
            };
            Variant::of(&environment).map(|it| it.url(region))
        };
        for (words, expected) in [
            ("", "logs.eu-west-1.amazonaws.com"),
            ("", "logs.eusc-de-east-1.amazonaws.eu"),
            ("", "logs.us-isob-east-1.sc2s.sgov.gov"),
            ("USE_FIPS_ENDPOINT=true", "logs.us-gov-west-1.amazonaws.com"),
            ("USE_DUALSTACK_ENDPOINT=true", "logs.us-east-1.api.aws"),
            ("PROFILE=p", "logs-fips.us-east-1.amazonaws.com"),
            (
                "PROFILE=p USE_FIPS_ENDPOINT=0",
                "logs.cn-north-1.amazonaws.com.cn",
            ),
        ] {
            let region = expected.split('.').nth(1).unwrap();
            assert_eq!(url(region, words).unwrap(), format!("https://{expected}"));
        }
        url("us-east-1", "USE_FIPS_ENDPOINT=maybe").unwrap_err();
        url("us-east-1", "SHARED_CREDENTIALS_FILE=/").unwrap_err();
        url("us-east-1", "PROFILE=missing").unwrap();
    }
}
