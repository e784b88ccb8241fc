//! `copy-rate`: shows or sets the cluster's limit on the bytes that each member copies in a second.

use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::wire::Question;
use serde::Serialize;

use super::databases::change_setting;
use crate::cli::args::{Common, CopyRateArgs, Format};
use crate::cli::connection::connect;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::{render, units};

#[derive(Serialize)]
struct CopyRate {
    bytes_per_second: Option<u64>,
}

pub(super) async fn copy_rate(
    common: &Common,
    args: &CopyRateArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let wanted = args.rate.as_deref().map(parse).transpose()?;
    let client = connect(common).await?;
    let bytes_per_second = match wanted {
        None => match client.placement().await? {
            Some(placement) => placement.copy_rate,
            // Either the node is of a release without this setting, or it is in no cluster and refuses this.
            None => client.ask(Question::Ring).await.map(|_| None)?,
        },
        Some(rate) => {
            change_setting(&client, SettingChange::CopyRate(rate), output).await?;
            rate
        }
    };
    output.print(match bytes_per_second {
        _ if output.format == Format::Json => render::json_line(&CopyRate { bytes_per_second }),
        Some(rate) => {
            format!("Each member copies at most {}/s.\n", ringdove_protocol::units::size(rate))
        }
        None => "The copy rate has no limit.\n".to_owned(),
    });
    Ok(Exit::Ok)
}

/// The bytes per second of a rate such as `50MB`, `1.5 GiB/s` or `off`.
fn parse(text: &str) -> Result<Option<u64>, CliError> {
    if text == "off" {
        return Ok(None);
    }
    match units::bytes_per_second(text) {
        Some(bytes) => Ok(Some(bytes)),
        None => Err(CliError::usage(
            format!("{text:?} is not a rate"),
            "write it like 50MB, 64MiB or 200Mbit, or `off`",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_needs_a_clear_unit() {
        let rates = ["50MB", "1.5 KiB/s", "8Mbit", "off"].map(|text| parse(text).ok());
        assert_eq!(rates, [Some(50_000_000), Some(1_536), Some(1_000_000), None].map(Some));
        let rates = ["50Mbps", "50Mi"].map(|text| parse(text).ok());
        assert_eq!(rates, [Some(6_250_000), Some(50 << 20)].map(Some));
        for text in ["", "50", "50Mb", "-1MB", "NaNMB", "infMB", "MB", "1,5MB"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
