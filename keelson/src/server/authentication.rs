//! How users prove who they are: kube-apiserver's flags for it.

use std::path::PathBuf;
use std::time::Duration;

use apiserver_server::{
    AccountTokens, Authentication, Authorization, Authorizer, FrontProxy, OidcProvider, Providers, Webhook,
};
use clap::{ArgAction, Args};

use crate::foreign_flags::switch;
use crate::store_args::list;

/// The flags.
#[derive(Debug, Clone, Args)]
pub(crate) struct AuthenticationArgs {
    /// Static bearer tokens, a line `token,user,uid[,"group,group"]` each
    #[arg(long, value_name = "FILE")]
    token_auth_file: Option<PathBuf>,
    /// Private key that signs tokens of service accounts, RSA, P-256 or P-384; without it pods get none
    #[arg(long, value_name = "FILE")]
    service_account_signing_key_file: Option<PathBuf>,
    /// Further keys whose tokens are good, such as the last one after a change: public, private or in certificates, any number in a
    /// file; may be given several times
    #[arg(long, value_name = "FILE", requires = "service_account_signing_key_file")]
    service_account_key_file: Vec<PathBuf>,
    /// Who made the tokens of service accounts, as a URL. If it is given several times, new tokens name the first and all are good
    #[arg(long, value_name = "URL", default_value = "https://kubernetes.default.svc.cluster.local")]
    service_account_issuer: Vec<String>,
    /// Whom a token must be meant for if the API itself is to take it, separated by commas; without them the issuers
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "service_account_signing_key_file")]
    api_audiences: Vec<String>,
    /// Where others are told to fetch the keys of service accounts; without it at this server's own address
    #[arg(long, value_name = "URL")]
    service_account_jwks_uri: Option<String>,
    /// How long a token of a service account may hold, whatever is asked for; an hour at least
    #[arg(long, value_name = "TIME", value_parser = crate::store_args::duration)]
    service_account_max_token_expiration: Option<Duration>,
    /// Whether a token that is mounted in a pod holds for a year, for programs that read it but once
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true", value_parser = switch, action = ArgAction::Set)]
    service_account_extend_token_expiration: bool,
    /// Let nodes that begin use the bootstrap tokens in Secrets of kube-system
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", value_parser = switch, action = ArgAction::Set)]
    enable_bootstrap_token_auth: bool,
    /// Whether who has no credentials is `system:anonymous`, and may do what roles allow him; without it he is told of health and the
    /// version alone
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", value_parser = switch)]
    anonymous_auth: Option<bool>,
    /// Providers of identities, how their claims make users, and where strangers are let in: an `AuthenticationConfiguration`,
    /// which may change while the server runs; instead of --oidc-…
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "oidc_issuer_url", "oidc_username_claim", "oidc_username_prefix", "oidc_groups_claim", "oidc_groups_prefix",
        "oidc_required_claim", "oidc_ca_file", "oidc_signing_algs",
    ])]
    authentication_config: Option<PathBuf>,
    /// An OpenID Connect provider whose users are known here, by the URL that its tokens name
    #[arg(long, value_name = "URL", requires = "oidc_client_id")]
    oidc_issuer_url: Option<String>,
    /// Whom its tokens must be meant for
    #[arg(long, value_name = "ID", requires = "oidc_issuer_url")]
    oidc_client_id: Option<String>,
    /// The claim that is the user's name
    #[arg(long, value_name = "CLAIM", default_value = "sub")]
    oidc_username_claim: String,
    /// Put before the name; `-`: nothing. Unless the claim is `email`, the provider's URL and `#` if this isn't given
    #[arg(long, value_name = "PREFIX", allow_hyphen_values = true)]
    oidc_username_prefix: Option<String>,
    /// The claim that holds the user's groups
    #[arg(long, value_name = "CLAIM", default_value = "")]
    oidc_groups_claim: String,
    /// Put before each group
    #[arg(long, value_name = "PREFIX", default_value = "")]
    oidc_groups_prefix: String,
    /// A claim that tokens must have; may be given several times
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = pair)]
    oidc_required_claim: Vec<(String, String)>,
    /// CA of the provider's certificate; without it those that the system trusts
    #[arg(long, value_name = "FILE")]
    oidc_ca_file: Option<PathBuf>,
    /// Algorithms that the provider may sign by, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',', default_value = "RS256")]
    oidc_signing_algs: Vec<String>,
    /// Who is asked whose a token is when nobody here knows it, as a kubeconfig
    #[arg(long, value_name = "FILE")]
    authentication_token_webhook_config_file: Option<PathBuf>,
    /// Version of the TokenReviews that he is asked by
    #[arg(long, value_name = "VERSION", default_value = "v1beta1", value_parser = ["v1", "v1beta1"])]
    authentication_token_webhook_version: String,
    /// CA of proxies that say in headers who is asking
    #[arg(long, value_name = "FILE")]
    requestheader_client_ca_file: Option<PathBuf>,
    /// Common names of those proxies, separated by commas; without them all that the CA signed, which then can't be the clients'
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    requestheader_allowed_names: Vec<String>,
    /// Headers that hold the user's name, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',', default_value = "X-Remote-User")]
    requestheader_username_headers: Vec<String>,
    /// Headers that hold his groups, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',', default_value = "X-Remote-Group")]
    requestheader_group_headers: Vec<String>,
    /// What headers begin with that hold something else about him, separated by commas
    #[arg(long, value_name = "PREFIXES", value_delimiter = ',', default_value = "X-Remote-Extra-")]
    requestheader_extra_headers_prefix: Vec<String>,
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (claim, value) = text.split_once('=').ok_or_else(|| format!("{text:?} is not CLAIM=VALUE"))?;
    Ok((claim.to_owned(), value.to_owned()))
}

impl AuthenticationArgs {
    /// Whether service accounts have tokens.
    pub(crate) fn has_account_tokens(&self) -> bool {
        self.service_account_signing_key_file.is_some()
    }

    fn oidc(&self) -> Option<Providers> {
        let (issuer, client) = (self.oidc_issuer_url.clone()?, self.oidc_client_id.clone()?);
        let without_dash = |prefix: &String| if prefix == "-" { String::new() } else { prefix.clone() };
        Some(Providers::One(Box::new(OidcProvider {
            issuer,
            username: self.oidc_username_claim.clone(),
            username_prefix: self.oidc_username_prefix.as_ref().filter(|it| !it.is_empty()).map(without_dash),
            groups: self.oidc_groups_claim.clone(),
            groups_prefix: self.oidc_groups_prefix.clone(),
            required: self.oidc_required_claim.clone(),
            client,
            ca: self.oidc_ca_file.clone(),
            algorithms: self.oidc_signing_algs.clone(),
        })))
    }

    /// What they say together.
    pub(crate) fn settings(&self, authorization: &Authorization) -> Authentication {
        let allows_all = matches!(authorization, Authorization::Chain(all) if all.contains(&Authorizer::AlwaysAllow));
        Authentication {
            // As in Kubernetes: he would be allowed everything.
            anonymous: self.anonymous_auth.map(|is_on| is_on && !allows_all),
            token_file: self.token_auth_file.clone(),
            account_tokens: self.service_account_signing_key_file.clone().map(|signing_key| AccountTokens {
                signing_key,
                other_keys: self.service_account_key_file.clone(),
                issuers: self.service_account_issuer.clone(),
                audiences: list(&self.api_audiences),
                keys_url: self.service_account_jwks_uri.clone(),
                lifetime_max: self.service_account_max_token_expiration,
                extends_mounted: self.service_account_extend_token_expiration,
            }),
            bootstrap_tokens: self.enable_bootstrap_token_auth,
            providers: self.authentication_config.clone().map(Providers::File).or_else(|| self.oidc()),
            webhook: self
                .authentication_token_webhook_config_file
                .clone()
                .map(|kubeconfig| Webhook { kubeconfig, version: self.authentication_token_webhook_version.clone() }),
            front_proxy: self.requestheader_client_ca_file.clone().map(|ca| FrontProxy {
                ca,
                names: list(&self.requestheader_allowed_names),
                user_headers: list(&self.requestheader_username_headers),
                group_headers: list(&self.requestheader_group_headers),
                extra_prefixes: list(&self.requestheader_extra_headers_prefix),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    fn told(flags: &[&str]) -> Authentication {
        let command = AuthenticationArgs::augment_args(clap::Command::new("server").no_binary_name(true));
        let matches = command.try_get_matches_from(flags).expect("flags");
        AuthenticationArgs::from_arg_matches(&matches)
            .expect("flags")
            .settings(&Authorization::Chain(vec![Authorizer::Roles]))
    }

    #[test]
    fn only_a_dash_takes_the_prefix_away() {
        for (flag, prefix) in [("--oidc-username-prefix=", None), ("--oidc-username-prefix=-", Some(""))] {
            let settings = told(&["--oidc-issuer-url=https://id.example", "--oidc-client-id=c", flag]);
            let Some(Providers::One(one)) = settings.providers else { panic!("no provider") };
            assert_eq!(one.username_prefix.as_deref(), prefix);
        }
    }

    #[test]
    fn an_empty_value_is_an_empty_list() {
        let flags = [
            "--requestheader-client-ca-file=ca",
            "--requestheader-allowed-names=",
            "--requestheader-extra-headers-prefix=",
        ];
        let proxy = told(&flags).front_proxy.expect("a proxy");
        assert!(proxy.names.is_empty() && proxy.extra_prefixes.is_empty());
    }
}
