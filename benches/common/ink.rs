//! Plot colors and text styles. The background is explicitly white because the embedding page may be dark.

use plotters::style::text_anchor::{HPos, Pos, VPos};
use plotters::style::{RGBColor, TextStyle};

pub const TEXT_COLOR: RGBColor = RGBColor(36, 41, 47);
pub const MUTED_TEXT_COLOR: RGBColor = RGBColor(87, 96, 106);
pub const BLUE: RGBColor = RGBColor(31, 111, 180);

/// Returns a text style with the given anchor alignment.
pub fn text_style<'a>(size: u32, color: &'a RGBColor, horizontal: HPos, vertical: VPos) -> TextStyle<'a> {
    TextStyle::from(("sans-serif", size)).color(color).pos(Pos::new(horizontal, vertical))
}
