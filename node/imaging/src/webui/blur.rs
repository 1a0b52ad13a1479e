//! Blurs masks.

use image::GrayImage;

/// Approximates a Gaussian blur by three box blurs per axis, so the time is independent of `sigma`.
pub(super) fn gaussian(mask: &mut GrayImage, sigma: (u32, u32)) {
    let (width, height) = (mask.width() as usize, mask.height() as usize);
    let pixels: &mut [u8] = mask;
    for (sigma, lines, line_step, length, step) in
        [(sigma.0 as usize, height, width, width, 1), (sigma.1 as usize, width, 1, height, width)]
    {
        if sigma == 0 {
            continue;
        }
        let (mut line, mut blurred) = (vec![0; length], vec![0; length]);
        for start in (0..lines).map(|index| index * line_step) {
            line.iter_mut().zip(pixels[start..].iter().step_by(step)).for_each(|(a, b)| *a = *b);
            // A box of radius r has the variance r(r + 1) / 3. These add up to sigma² + sigma / 3.
            for radius in [sigma - 1, sigma, sigma] {
                box_blur(&line, radius, &mut blurred);
                std::mem::swap(&mut line, &mut blurred);
            }
            pixels[start..].iter_mut().step_by(step).zip(&line).for_each(|(a, b)| *a = *b);
        }
    }
}

/// Averages over a sliding window. The first and last values extend beyond the ends.
fn box_blur(line: &[u8], radius: usize, blurred: &mut [u8]) {
    let window = 2 * radius + 1;
    let padded = |at: usize| usize::from(line[at.saturating_sub(radius).min(line.len() - 1)]);
    let mut sum: usize = (0..window).map(padded).sum();
    for (at, value) in blurred.iter_mut().enumerate() {
        *value = ((sum + radius) / window) as u8;
        sum = sum + padded(at + window) - padded(at);
    }
}
