//! `enroute fleet apply`: hands signed invitations and lists of hubs to the fleet.

use crate::connection::BrokerOption;
use crate::failure::{Context, Failure};
use crate::input::read_text;
use crate::output::tell;
use crate::table::{count, counted};
use clap::Args;
use enroute_node::{HubList, Invited, read_invitation};
use std::path::{Path, PathBuf};

#[derive(Args)]
pub(crate) struct Options {
    /// The file with the orders, or - for standard input
    #[arg(value_name = "FILE", default_value = "-")]
    file: PathBuf,
    #[command(flatten)]
    broker: BrokerOption,
}

/// The content of a file.
#[derive(Debug, Default, PartialEq)]
struct Orders {
    lines: Vec<String>,
    /// The number of invitations for clients, which no hub can hand over.
    of_clients: u64,
}

pub(super) fn run(Options { file, broker }: &Options) -> Result<(), Failure> {
    let source = if file == Path::new("-") { "standard input".into() } else { file.display().to_string() };
    let Orders { lines, of_clients } = parse(&read_text(file)?).map_err(|number| {
        Failure::new(format!("line {number} of {source} is not a signed order, so nothing was applied"))
            .hint("pass the whole output of `enroute fleet update` or `enroute network renew`")
    })?;
    if lines.is_empty() {
        return Err(Failure::new(format!("{source} has no order for a site or a hub")));
    }
    broker.with_client(async |client| {
        let applied = client.apply_orders(&lines).await.context("cannot apply the orders")?;
        tell(format_args!(
            "applied {}; `enroute fleet list` shows those that are pending",
            counted(applied, "order", "orders")
        ));
        if let skipped @ 1.. = (lines.len() as u64).saturating_sub(applied) {
            tell(format_args!("skipped {}, because the fleet has the same or later ones", count(skipped)));
        }
        if of_clients > 0 {
            let invitations = counted(of_clients, "invitation of a client", "invitations of clients");
            tell(format_args!("skipped {invitations}: copy a client's line to its file identity.invitation"));
        }
        Ok(())
    })
}

/// Reads the first word of each line. The error is the number of an invalid line.
fn parse(text: &str) -> Result<Orders, usize> {
    let mut orders = Orders::default();
    for (number, line) in (1..).zip(text.lines()) {
        let Some(word) = line.split_whitespace().next().filter(|word| !word.starts_with('#')) else { continue };
        match read_invitation(word) {
            Ok((invitation, _)) if invitation.role == Invited::Client => orders.of_clients += 1,
            Err(_) if HubList::read(word).is_none() => return Err(number),
            _ => orders.lines.push(word.to_owned()),
        }
    }
    Ok(orders)
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_node::{Invitation, Keypair, PeerId};

    #[test]
    fn comments_and_names_are_ignored_and_a_cut_line_is_named() {
        let key = Keypair::generate_ed25519();
        let [site, client] = [Invited::Leaf, Invited::Client]
            .map(|role| Invitation::new(&key, PeerId::random(), role, 0, 1).sign(&key).unwrap());
        let text = format!("# Orders\r\n\r\n {site} van 7\r\n{client} backend\r\n");
        assert_eq!(parse(&text), Ok(Orders { lines: vec![site.clone()], of_clients: 1 }));
        assert_eq!(parse(&format!("{text}{}", &site[..99])), Err(5));
    }
}
