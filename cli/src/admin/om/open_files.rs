//! `ozone admin om list-open-files`.

use ozone_client::wire::om::om_request::Body as Request;
use ozone_client::wire::om::om_response::Body as Reply;
use ozone_client::wire::om::{KeyInfo, ListOpenFilesRequest, ListOpenFilesResponse};
use ozone_config::Config;
use ozone_shell::json::Instant;
use ozone_shell::{Result, cluster_path};
use serde_json::{Value, json};

use super::NamedOm;

/// The arguments of `ozone admin om list-open-files`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ListOpenFiles {
    #[command(flatten)]
    om: NamedOm,
    /// Only paths with this prefix. If it names a bucket, mounts first send the new files that they have buffered there
    #[arg(short, long, default_value = "/")]
    prefix: String,
    /// Maximum number of entries. Default: all
    #[arg(short, long, value_parser = clap::value_parser!(u32).range(1..))]
    length: Option<u32>,
    /// The continuation token of the previous page
    #[arg(short, long)]
    start: Option<String>,
}

impl ListOpenFiles {
    pub(super) async fn run(self, config: &Config) -> Result<()> {
        let client = self.om.connect(config).await?;
        let path = cluster_path(&self.prefix, &client).await?;
        let mut left = self.length.unwrap_or(u32::MAX);
        let mut all = ListOpenFilesResponse {
            continuation_token: self.start.clone(),
            ..Default::default()
        };
        loop {
            let request = Request::ListOpenFiles(ListOpenFilesRequest {
                path: Some(path.clone()),
                count: Some(left),
                token: all.continuation_token.take(),
            });
            let call = client.call_om(request, |reply| match reply {
                Reply::ListOpenFiles(page) => Some(page),
                _ => None,
            });
            let mut page = call.await?;
            left = left.saturating_sub(u32::try_from(page.key_info.len()).unwrap_or(u32::MAX));
            all.key_info.append(&mut page.key_info);
            all.client_id.append(&mut page.client_id);
            all = ListOpenFilesResponse {
                key_info: all.key_info,
                client_id: all.client_id,
                ..page
            };
            if left == 0 || all.continuation_token.is_none() {
                break;
            }
        }
        self.om
            .service
            .report(to_json(&all), &self.to_text(&all))
            .await
    }

    fn to_text(&self, page: &ListOpenFilesResponse) -> String {
        let limit = self.length.map(|it| format!(" (limit {it})"));
        let mut lines = vec![format!(
            "{} total open files. Showing {} open files{} under path prefix:\n  {}",
            page.total_open_key_count(),
            page.key_info.len(),
            limit.unwrap_or_default(),
            self.prefix
        )];
        lines.extend(
            self.start
                .iter()
                .map(|token| format!("after continuation token:\n  {token}")),
        );
        lines.push("\nClient ID\t\t\tCreation time\t\tHsync'ed\tOpen File Path".to_owned());
        lines.extend(
            page.client_id
                .iter()
                .zip(&page.key_info)
                .map(|(client, key)| {
                    format!(
                        "{client}\t{}\t{}\t\t/{}/{}/{}",
                        Instant(key.creation_time),
                        if is_visible(key) { "Yes" } else { "No" },
                        key.volume_name,
                        key.bucket_name,
                        key.key_name
                    )
                }),
        );
        lines.push(match &page.continuation_token {
            Some(token) => format!(
                "\nTo get the next batch of open keys, run:\n  {}",
                self.next_command(token)
            ),
            None => "\nReached the end of the list.".to_owned(),
        });
        lines.join("\n")
    }

    fn next_command(&self, token: &str) -> String {
        let length = self.length.map(|it| it.to_string());
        let options = [
            ("service-id", self.om.service.service_id.as_deref()),
            ("service-host", self.om.service_host.as_deref()),
            ("length", length.as_deref()),
            ("prefix", Some(self.prefix.as_str())),
            ("start", Some(token)),
        ];
        let options = options
            .into_iter()
            .filter_map(|(name, value)| Some(format!(" --{name}={}", quoted(value?))));
        format!("ozone admin om lof{}", options.collect::<String>())
    }
}

/// Quotes a word for the shell. Any user can choose the key name in a token.
fn quoted(word: &str) -> String {
    match word
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "/:._-".contains(it))
    {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// Whether other clients see the content before the file is closed.
fn is_visible(key: &KeyInfo) -> bool {
    key.metadata
        .iter()
        .any(|entry| entry.key == "hsyncClientId")
}

fn to_json(page: &ListOpenFilesResponse) -> Value {
    let open = |(client, key): (&u64, &KeyInfo)| {
        json!({
            "keyInfo": {
                "objectID": key.object_id,
                "volumeName": key.volume_name,
                "bucketName": key.bucket_name,
                "keyName": key.key_name,
                "dataSize": key.data_size,
                "creationTime": key.creation_time,
                "modificationTime": key.modification_time,
                "ownerName": key.owner_name,
                "hsync": is_visible(key),
            },
            "openVersion": key.latest_version,
            "clientId": client,
        })
    };
    json!({
        "openKeys": page.client_id.iter().zip(&page.key_info).map(open).collect::<Value>(),
        "totalOpenKeyCount": page.total_open_key_count(),
        "hasMore": page.has_more(),
        "contToken": page.continuation_token,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_with_shell_syntax_is_quoted() {
        assert_eq!(quoted("/vol/bucket/key/7"), "/vol/bucket/key/7");
        assert_eq!(quoted("/v/b/it's $(x)/7"), r"'/v/b/it'\''s $(x)/7'");
    }
}
