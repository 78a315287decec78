//! Wraps text between words, so that a table fits its terminal. Colours continue on the next line.

/// Wraps a cell into lines of at most `width` columns. Longer words stay whole.
pub(super) fn fold(cell: &str, width: usize) -> Vec<String> {
    const PLAIN: &str = "\u{1b}[0m";
    if cell.len() <= width && !cell.starts_with(' ') {
        return vec![cell.to_owned()];
    }
    let (mut lines, mut line, mut colours) = (Vec::new(), String::new(), String::new());
    for word in cell.split(' ') {
        if !line.is_empty() && visible(&line) + 1 + visible(word) > width {
            let end = if colours.is_empty() { "" } else { PLAIN };
            lines.push(line + end);
            line = colours.clone();
        } else if !line.is_empty() {
            line.push(' ');
        }
        line.push_str(word);
        colours.extend(escapes(word));
        if colours.ends_with(PLAIN) {
            colours.clear();
        }
    }
    lines.push(line);
    lines
}

/// The columns that a text takes: its characters without the escape sequences for colours.
pub(super) fn visible(text: &str) -> usize {
    text.chars().count() - escapes(text).map(|escape| escape.chars().count()).sum::<usize>()
}

/// The longest word.
pub(super) fn longest_word(text: &str) -> usize {
    text.split(' ').map(visible).max().unwrap_or(0)
}

/// The escape sequences that colour a text.
fn escapes(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices('\u{1b}').map(|(at, _)| {
        let end = text[at..].find('m').map_or(text.len(), |length| at + length + 1);
        &text[at..end]
    })
}

/// Narrows the widest columns until the table is `excess` columns narrower, but none below its longest word.
pub(super) fn narrow(widths: &mut [usize], least: &[usize], mut excess: usize) {
    while excess > 0 {
        let can_give = |column: &usize| widths[*column] > least[*column];
        let Some(widest) = (0..widths.len()).filter(can_give).max_by_key(|column| widths[*column]) else {
            return;
        };
        widths[widest] -= 1;
        excess -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_stay_whole_and_keep_their_colour() {
        assert_eq!(fold("1 GiB of 10 GiB", 8), ["1 GiB of", "10 GiB"]);
        assert_eq!(fold("127.0.0.1:10809", 8), ["127.0.0.1:10809"]);
        assert_eq!(fold("", 8), [""]);
        let red = "\u{1b}[31;1mgone for good\u{1b}[0m now";
        assert_eq!(fold(red, 8), ["\u{1b}[31;1mgone for\u{1b}[0m", "\u{1b}[31;1mgood\u{1b}[0m now"]);
        assert_eq!((visible(red), longest_word(red)), (17, 4));
    }

    #[test]
    fn the_widest_column_shrinks_first_and_none_below_its_minimum() {
        let mut widths = [20, 5, 12];
        narrow(&mut widths, &[4, 5, 12], 9);
        assert_eq!(widths, [11, 5, 12]);
        narrow(&mut widths, &[4, 5, 12], 100);
        assert_eq!(widths, [4, 5, 12]);
    }
}
