//! Decides which server to call and with which credentials. Does no I/O.
//!
//! `object_store` falls back to the cloud's instance metadata address when its credentials are incomplete, and panics on a value
//! that does not fit into a header or a URL. It therefore gets only one complete set of checked values.

use super::variables::Variables;
use crate::location::{Bucket, Provider, endpoint, identifier};

/// One way to authenticate.
struct Method {
    required: &'static [&'static str],
    optional: &'static [&'static str],
}

/// The methods in order of precedence.
fn methods(bucket: &Bucket) -> &'static [Method] {
    match (bucket.provider, bucket.uses_instance_credentials) {
        (Provider::S3, false) => &[
            Method {
                required: &["AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID"],
                optional: &["AWS_SESSION_TOKEN"],
            },
            Method {
                required: &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
                optional: &["AWS_ROLE_SESSION_NAME", "AWS_ENDPOINT_URL_STS"],
            },
        ],
        (Provider::S3, true) => &[Method {
            required: &[],
            optional: &[
                "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            ],
        }],
        (Provider::Gcs, false) => &[
            Method { required: &["GOOGLE_SERVICE_ACCOUNT_KEY"], optional: &[] },
            Method { required: &["GOOGLE_APPLICATION_CREDENTIALS"], optional: &[] },
        ],
        (Provider::Gcs, true) => &[Method { required: &[], optional: &[] }],
        (Provider::Azure, false) => &[
            Method { required: &["AZURE_STORAGE_KEY"], optional: &[] },
            Method { required: &["AZURE_STORAGE_SAS_TOKEN"], optional: &[] },
            Method {
                required: &["AZURE_CLIENT_SECRET", "AZURE_CLIENT_ID", "AZURE_TENANT_ID"],
                optional: &["AZURE_AUTHORITY_HOST"],
            },
            Method {
                required: &["AZURE_FEDERATED_TOKEN_FILE", "AZURE_CLIENT_ID", "AZURE_TENANT_ID"],
                optional: &["AZURE_AUTHORITY_HOST"],
            },
        ],
        (Provider::Azure, true) => &[Method { required: &[], optional: &["AZURE_CLIENT_ID"] }],
    }
}

/// Everything that a client needs besides the bucket's name.
pub(super) struct Access {
    pub(super) endpoint: String,
    /// The region on S3, and the storage account on Azure.
    pub(super) scope: String,
    pub(super) credentials: Vec<(&'static str, String)>,
}

impl Access {
    /// Takes the credentials from the file if there is one. For other values, the URL overrides the file, and the file overrides the
    /// environment.
    pub(super) fn decide(
        bucket: &Bucket,
        file: Option<&Variables>,
        environment: &Variables,
    ) -> Result<Self, String> {
        if bucket.uses_instance_credentials && file.is_some() {
            return Err("the URL has credentials=instance, which excludes a credentials file".into());
        }
        let credentials = credentials(bucket, file.unwrap_or(environment))?;
        let setting = |in_url: &Option<String>, names: &[&str]| {
            let find =
                |source: &Variables| names.iter().find_map(|name| Some(checked(name, source.get(*name)?)));
            in_url.clone().map(Ok).or_else(|| file.and_then(find)).or_else(|| find(environment)).transpose()
        };
        let (default, scope, names): (String, String, &[&str]) = match bucket.provider {
            Provider::S3 => {
                let region = setting(&bucket.region, &["AWS_REGION", "AWS_DEFAULT_REGION"])?;
                let region = region.unwrap_or_else(|| "us-east-1".into());
                (
                    format!("https://s3.{region}.amazonaws.com"),
                    region,
                    &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
                )
            }
            Provider::Gcs => ("https://storage.googleapis.com".into(), String::new(), &[]),
            Provider::Azure => {
                let account = setting(&bucket.account, &["AZURE_STORAGE_ACCOUNT"])?
                    .ok_or("no storage account: add account=NAME to the URL, or set AZURE_STORAGE_ACCOUNT")?;
                let suffix =
                    setting(&None, &["ENDPOINTSUFFIX"])?.unwrap_or_else(|| "core.windows.net".into());
                (format!("https://{account}.blob.{suffix}"), account, &["AZURE_STORAGE_SERVICE_ENDPOINT"])
            }
        };
        let endpoint = endpoint("the endpoint", &setting(&bucket.endpoint, names)?.unwrap_or(default))?;
        Ok(Self { endpoint, scope, credentials })
    }
}

fn credentials(bucket: &Bucket, variables: &Variables) -> Result<Vec<(&'static str, String)>, String> {
    let methods = methods(bucket);
    let is_complete = |method: &&Method| method.required.iter().all(|name| variables.contains_key(*name));
    let Some(method) = methods.iter().find(is_complete) else {
        let choices: Vec<_> = methods.iter().map(|method| method.required.join(" and ")).collect();
        return Err(format!(
            "the credentials are missing or incomplete: set {}; to use this machine's identity instead, add \
             credentials=instance to the URL",
            choices.join(", or ")
        ));
    };
    let given =
        method.required.iter().chain(method.optional).filter_map(|name| Some((*name, variables.get(*name)?)));
    given.map(|(name, value)| Ok((name, checked(name, value)?))).collect()
}

fn checked(name: &str, value: &str) -> Result<String, String> {
    let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    if has(&["_ENDPOINT", "_HOST", "_FULL_URI"]) {
        endpoint(name, value)
    } else if has(&["_REGION", "_STORAGE_ACCOUNT", "_TENANT_ID"]) {
        identifier(name, value)
    } else if has(&["_FILE", "GOOGLE_"]) || value.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(value.to_owned())
    } else {
        Err(format!("{name} contains a space or a character that is not ASCII, such as a curly quote"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];

    fn variables(names: &[&str], value: &str) -> Variables {
        names.iter().map(|name| ((*name).to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn incomplete_credentials_are_accepted_only_if_the_url_allows_the_instance() {
        for provider in [Provider::S3, Provider::Gcs, Provider::Azure] {
            let bucket = Bucket::parse(provider, "x://logs").unwrap();
            for method in methods(&bucket) {
                assert!(credentials(&bucket, &variables(method.required, "x")).is_ok());
                for missing in method.required {
                    let mut given = variables(method.required, "x");
                    given.insert("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI".into(), "/x".into());
                    given.remove(*missing);
                    assert!(credentials(&bucket, &given).unwrap_err().contains(missing));
                }
            }
            assert!(credentials(&bucket, &Variables::new()).is_err());
            let instance = Bucket::parse(provider, "x://logs?credentials=instance").unwrap();
            assert_eq!(credentials(&instance, &variables(&KEYS, "x")), Ok(Vec::new()));
        }
    }

    #[test]
    fn file_takes_only_the_region_from_the_environment() {
        let file = variables(&KEYS, "file");
        let environment = variables(&["AWS_SESSION_TOKEN", "AWS_REGION"], "eu-1");
        let decide = |url| {
            Access::decide(&Bucket::parse(Provider::S3, url).unwrap(), Some(&file), &environment).unwrap()
        };
        assert!(decide("s3://logs").credentials.iter().all(|(_, value)| value == "file"));
        assert_eq!(decide("s3://logs").endpoint, "https://s3.eu-1.amazonaws.com");
        assert_eq!(decide("s3://logs?region=eu-2").scope, "eu-2");
    }

    #[test]
    fn value_that_fits_no_header_is_rejected() {
        assert!(credentials(&Bucket::default(), &variables(&KEYS, "a\nb")).unwrap_err().contains("ASCII"));
    }
}
