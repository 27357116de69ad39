//! Help that lists commands in groups, which clap cannot do by itself.

use clap::Command;

/// The width of the list. Clap wraps everything else to the terminal.
const WIDTH: usize = 80;

/// Makes a parser's help list its commands under headings.
///
/// # Panics
/// Panics if a group names something other than a command with a description.
pub fn grouped(parser: Command, groups: &[(&str, &[&str])]) -> Command {
    let header = parser.get_styles().get_header();
    let literal = parser.get_styles().get_literal();
    let longest = groups.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or(0);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in groups {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for name in *names {
            let about = parser.find_subcommand(name).and_then(Command::get_about);
            let about = about.expect("a group names commands, and each has a description").to_string();
            template += &format!("  {literal}{name:longest$}{literal:#}  {}\n", wrapped(&about, longest + 4));
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    parser.help_template(template)
}

/// Wraps a text that begins in the column `indent`.
fn wrapped(text: &str, indent: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut().filter(|line| indent + line.len() + word.len() < WIDTH) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join(&format!("\n{:indent$}", ""))
}

/// Returns what is wrong with the help of a parser: visible commands that it does not list, and examples that a
/// terminal of 80 columns would break.
pub fn flaws(parser: &mut Command) -> Vec<String> {
    let help = parser.render_help().to_string();
    let examples = parser.get_after_help().map(ToString::to_string).unwrap_or_default();
    let wide = examples.lines().filter(|line| line.starts_with(' ') && line.len() > WIDTH);
    let mut found: Vec<String> = wide.map(|line| format!("too wide: {line}")).collect();
    for command in parser.get_subcommands_mut().filter(|it| !it.is_hide_set() && it.get_name() != "help") {
        if !help.contains(&format!("\n  {} ", command.get_name())) {
            found.push(format!("not listed: {}", command.get_name()));
        }
        found.extend(flaws(command));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_is_complete_and_fits() {
        assert_eq!(flaws(&mut crate::cli::command()), [""; 0]);
    }

    #[test]
    fn a_command_without_a_group_is_noticed() {
        let commands = [Command::new("listed").about("word ".repeat(30)), Command::new("lost")];
        let mut parser = grouped(Command::new("program").subcommands(commands), &[("Group", &["listed"])]);
        assert_eq!(flaws(&mut parser), ["not listed: lost"]);
        assert!(parser.render_help().to_string().lines().all(|line| line.len() <= WIDTH));
    }
}
