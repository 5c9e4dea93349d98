//! Formats a sweep's answer for the terminal. Its settings can be copied unchanged, because a properties file
//! may be indented.

use super::{Answer, Choice};

/// The most equivalent settings that the terminal shows. The HTML report lists all of them.
const EQUALS_MAX: usize = 8;

pub fn text(answer: &Answer) -> String {
    let mut lines = vec![String::new(), format!("== {} ==", answer.title)];
    lines.extend(answer.notes.iter().cloned());
    lines.extend(answer.choices.iter().flat_map(choice));
    if let Some(width) = answer.effects.iter().map(|effect| effect.parameter.chars().count().max(9)).max() {
        lines.extend([
            String::new(),
            "How much each parameter matters (its best value against its worst):".into(),
        ]);
        lines.push(format!("  {:width$}  {:>10}  {:>8}", "parameter", "on average", "at most"));
        for effect in &answer.effects {
            let (name, verdict) = (&effect.parameter, &effect.verdict);
            lines.push(format!("  {name:width$}  {:>10}  {:>8}  {verdict}", effect.average, effect.largest));
        }
    }
    lines.join("\n") + "\n"
}

fn choice(choice: &Choice) -> Vec<String> {
    let mut lines = vec![String::new(), choice.heading.clone(), format!("  {}", choice.figures)];
    lines.extend(choice.doubts.iter().map(|doubt| format!("  {doubt}")).chain([String::new()]));
    for block in &choice.blocks {
        lines.push(format!("  {}:", block.title));
        lines.extend(block.lines.iter().map(|line| format!("    {line}")));
    }
    lines.extend([String::new(), choice.verdict.clone()]);
    let (shown, more) = choice.equals.split_at(choice.equals.len().min(EQUALS_MAX));
    let width = shown.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
    lines.extend(shown.iter().map(|(name, figures)| format!("  {name:width$}  {figures}")));
    lines.extend(
        (!more.is_empty()).then(|| format!("  and {} more, which the HTML report lists", more.len())),
    );
    lines
}
