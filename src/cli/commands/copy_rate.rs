//! `copy-rate`: shows or sets the cluster's limit on the bytes that each member copies in a second.

use ringdove_protocol::ring::steps::SettingChange;
use serde::Serialize;

use super::databases::change_setting;
use crate::cli::args::{Common, CopyRateArgs, Format};
use crate::cli::connection::connect;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;

/// The bytes of each unit. `Mb` is left out, because people mean either by it.
const UNITS: [(&str, f64); 12] = [
    ("kB", 1e3),
    ("KB", 1e3),
    ("MB", 1e6),
    ("GB", 1e9),
    ("KiB", 1024.0),
    ("MiB", 1_048_576.0),
    ("GiB", 1_073_741_824.0),
    ("kbit", 125.0),
    ("Mbit", 125e3),
    ("mbit", 125e3),
    ("Gbit", 125e6),
    ("gbit", 125e6),
];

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
        None => client.placement().await?.and_then(|it| it.copy_rate),
        Some(rate) => {
            change_setting(&client, SettingChange::CopyRate(rate), output).await?;
            rate
        }
    };
    output.print(match bytes_per_second {
        _ if output.format == Format::Json => render::json_line(&CopyRate { bytes_per_second }),
        Some(rate) => {
            format!("Each member copies at most {}/s.\n", ringdove_core::units::size(rate))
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
    let amount = text.strip_suffix("/s").unwrap_or(text);
    let in_unit = |(unit, bytes): &(&str, f64)| {
        Some(amount.strip_suffix(unit)?.trim_end().parse::<f64>().ok()? * bytes)
    };
    match UNITS.iter().find_map(in_unit).filter(|bytes| (0.0..1e15).contains(bytes)) {
        Some(bytes) => Ok(Some(bytes.round() as u64)),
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
        for text in ["", "50", "50Mb", "-1MB", "NaNMB", "infMB", "MB", "1,5MB"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
