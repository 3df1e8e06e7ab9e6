//! The comparison as an SVG image, with a panel of bars for each row.
//!
//! A saved chart has a line for each bar. Tabs separate its row, `more` or `less` for the better direction, its system
//! and its value.

use std::fs;
use std::path::{Path, PathBuf};

use super::systems::Kind;
use crate::error::{BenchError, Result, io_error};

const COLUMNS: usize = 3;
// Lengths are in pixels.
const MARGIN: usize = 16;
const PANEL_WIDTH: usize = 300;
const LINE_HEIGHT: usize = 15;
const LABEL_WIDTH: usize = 72;
const LONGEST_BAR: f64 = 160.0;

const AHEAD: &str = "#0969da";
const BEHIND: &str = "#d4660a";
const OLDER: &str = "#b6d4f5";
const PEER: &str = "#9aa4af";
const LEGEND: [(&str, &str); 4] = [
    (AHEAD, "this project"),
    (BEHIND, "this project, behind a peer"),
    (OLDER, "an older release"),
    (PEER, "a peer"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Better {
    More,
    Less,
}

impl Better {
    fn name(self) -> &'static str {
        match self {
            Self::More => "more",
            Self::Less => "less",
        }
    }
}

#[derive(Debug, PartialEq)]
struct Panel {
    title: String,
    better: Better,
    /// Systems with their values.
    bars: Vec<(String, f64)>,
}

fn is_peer(system: &str) -> bool {
    system != Kind::Ozone.name() && system != Kind::Older.name()
}

impl Panel {
    fn colour(&self, system: &str, value: f64) -> &'static str {
        let beats = |other| match self.better {
            Better::More => other > value,
            Better::Less => other < value,
        };
        if is_peer(system) {
            PEER
        } else if system == Kind::Older.name() {
            OLDER
        } else if self
            .bars
            .iter()
            .any(|(name, other)| is_peer(name) && beats(*other))
        {
            BEHIND
        } else {
            AHEAD
        }
    }

    /// Draws the panel with its title at `x` and `y`. All bars start at zero.
    fn svg(&self, x: usize, y: usize) -> String {
        let note = match self.better {
            Better::More => "",
            Better::Less => ", less is better",
        };
        let title = text(x, y, &format!("{}{note}", self.title));
        let mut svg = format!("<g font-weight='bold'>{title}</g>\n");
        let most = self.bars.iter().map(|it| it.1).fold(0.0, f64::max);
        for (line, (system, value)) in (1..).zip(&self.bars) {
            let (start, y) = (x + LABEL_WIDTH, y + line * LINE_HEIGHT);
            let length = (value / most * LONGEST_BAR).max(1.0) as usize;
            let decimals = usize::from(*value < 100.0);
            svg += &text(x, y, system);
            svg += &bar(start, y, length, self.colour(system, *value));
            svg += &text(start + length + 4, y, &format!("{value:.decimals$}"));
            svg += "\n";
        }
        svg
    }
}

fn text(x: usize, y: usize, content: &str) -> String {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    format!("<text x='{x}' y='{y}'>{content}</text>")
}

/// Draws a bar beside text whose baseline is `y`.
fn bar(x: usize, y: usize, length: usize, colour: &str) -> String {
    let top = y - 9;
    format!("<rect x='{x}' y='{top}' width='{length}' height='11' fill='{colour}'/>")
}

/// The figures of one or more runs.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Chart {
    panels: Vec<Panel>,
}

impl Chart {
    /// Returns the bars of a panel, which is appended if it is new.
    fn bars(&mut self, title: &str, better: Better) -> &mut Vec<(String, f64)> {
        let known = self.panels.iter().position(|it| it.title == title);
        let at = known.unwrap_or_else(|| {
            self.panels.push(Panel {
                title: title.to_owned(),
                better,
                bars: Vec::new(),
            });
            self.panels.len() - 1
        });
        &mut self.panels[at].bars
    }

    pub(super) fn add(&mut self, title: &str, better: Better, system: &str, value: f64) {
        self.bars(title, better).push((system.to_owned(), value));
    }

    fn add_line(&mut self, line: &str) -> Option<()> {
        let [title, better, system, value] = Vec::from_iter(line.split('\t')).try_into().ok()?;
        let better = [Better::More, Better::Less]
            .into_iter()
            .find(|it| it.name() == better)?;
        self.add(title, better, system, value.parse().ok()?);
        Some(())
    }

    pub(super) fn save(&self, path: &Path) -> Result<()> {
        let mut lines = String::new();
        for Panel {
            title,
            better,
            bars,
        } in &self.panels
        {
            for (system, value) in bars {
                lines += &format!("{title}\t{}\t{system}\t{value:.3}\n", better.name());
            }
        }
        fs::write(path, lines).map_err(io_error("write", path))
    }

    /// Reads saved charts. A later file replaces whole rows, so that the bars of a panel are from one run.
    pub(crate) fn load(paths: &[PathBuf]) -> Result<Self> {
        let mut all = Self::default();
        for path in paths {
            let mut run = Self::default();
            for line in fs::read_to_string(path)
                .map_err(io_error("read", path))?
                .lines()
            {
                run.add_line(line).ok_or_else(|| BenchError::SavedFigure {
                    path: path.clone(),
                    line: line.to_owned(),
                })?;
            }
            for panel in run.panels {
                *all.bars(&panel.title, panel.better) = panel.bars;
            }
        }
        Ok(all)
    }

    fn has_bar_in(&self, colour: &str) -> bool {
        self.panels.iter().any(|panel| {
            let mut bars = panel.bars.iter();
            bars.any(|(system, value)| panel.colour(system, *value) == colour)
        })
    }

    /// Writes the image. It has a background, so that it is also legible on a dark page.
    pub(crate) fn draw(&self, path: &Path) -> Result<()> {
        let (mut body, mut y) = (String::new(), MARGIN + LINE_HEIGHT);
        let used = LEGEND.into_iter().filter(|it| self.has_bar_in(it.0));
        for (n, (colour, meaning)) in used.enumerate() {
            let x = MARGIN + n * COLUMNS * PANEL_WIDTH / LEGEND.len();
            body += &(bar(x, y, 20, colour) + &text(x + 24, y, meaning) + "\n");
        }
        for panels in self.panels.chunks(COLUMNS) {
            y += 2 * LINE_HEIGHT;
            for (column, panel) in panels.iter().enumerate() {
                body += &panel.svg(MARGIN + column * PANEL_WIDTH, y);
            }
            y += LINE_HEIGHT * panels.iter().map(|it| it.bars.len()).max().unwrap_or(0);
        }
        let (width, height) = (2 * MARGIN + COLUMNS * PANEL_WIDTH, y + MARGIN);
        let svg = format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' viewBox='0 0 {width} {height}' \
             font-family='Helvetica, Arial, sans-serif' font-size='11' fill='#1f2328'>\n\
             <rect width='100%' height='100%' fill='white'/>\n{body}</svg>\n"
        );
        fs::write(path, svg).map_err(io_error("write", path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_better_peer_marks_a_row_as_lost() {
        for (better, other, lost) in [
            (Better::More, "CephFS", true),
            (Better::Less, "CephFS", false),
            (Better::More, "older", false),
        ] {
            let mut chart = Chart::default();
            chart.add("row", better, "ozone", 1.0);
            chart.add("row", better, other, 2.0);
            assert_eq!(chart.panels[0].svg(0, 0).contains(BEHIND), lost);
        }
    }

    #[test]
    fn the_legend_names_only_the_colours_of_bars() {
        let image = tempfile::NamedTempFile::new().unwrap();
        let mut chart = Chart::default();
        chart.add("row", Better::More, "ozone", 2.0);
        chart.add("row", Better::More, "CephFS", 1.0);
        chart.draw(image.path()).unwrap();
        let svg = fs::read_to_string(image.path()).unwrap();
        assert!(svg.contains(">a peer<") && !svg.contains("an older release"));
    }

    #[test]
    fn a_later_run_replaces_whole_rows_of_a_saved_chart() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["first", "second"].map(|name| dir.path().join(name));
        let (mut first, mut second) = (Chart::default(), Chart::default());
        first.add("write", Better::More, "CephFS", 1.0);
        first.add("idle", Better::Less, "ozone", 2.5);
        first.save(&paths[0]).unwrap();
        second.add("write", Better::More, "ozone", 3.0);
        second.save(&paths[1]).unwrap();
        second.add("idle", Better::Less, "ozone", 2.5);
        assert_eq!(Chart::load(&paths).unwrap(), second);
        fs::write(&paths[1], "write\tozone\t3\n").unwrap();
        assert!(matches!(
            Chart::load(&paths),
            Err(BenchError::SavedFigure { .. })
        ));
    }
}
