use super::*;
use crate::{decode, to_jpeg, to_png, to_webp};
use image::{ImageFormat, Rgb, RgbImage, Rgba, RgbaImage};
use proptest::prelude::*;
use proptest::sample::Index;

/// Written by libwebp, since this crate has no lossy encoder.
const LOSSY_WEBP: &[u8] = b"\
    RIFF\x30\x00\x00\x00WEBPVP8\x20\x24\x00\x00\x00\xd0\x02\x00\
    \x9d\x01\x2a\x12\x00\x10\x00\x3f\xcd\xd8\xe7\x66\x3f\xb5\xb1\x27\x30\x08\x03\xf0\x39\x89\x69\
    \x00\x00\x7c\xa0\x00\x00\x00\x00\x00\x00";

/// A PNG, a JPEG, and a WebP that is simple, extended or transparent.
fn files() -> [Bytes; 5] {
    let image = RgbImage::from_fn(33, 17, |x, y| Rgb([x as u8, y as u8, 9]));
    let exif = || Some(b"MM\0\x2a\0\0\0\x08\0\0\0\0\0\0\0".to_vec());
    let mut transparent = std::io::Cursor::new(Vec::new());
    let layer = RgbaImage::from_pixel(16, 16, Rgba([1, 2, 3, 4]));
    layer.write_to(&mut transparent, ImageFormat::WebP).expect("a WebP");
    let (simple, extended) = (to_webp(&image, None), to_webp(&image, exif()));
    [to_png(&image), to_jpeg(&image, 90, exif()), simple, extended, transparent.into_inner().into()]
}

fn labelled(file: &Bytes, producer: Option<&str>) -> Bytes {
    add(file, producer).expect("it can be labelled")
}

fn count(file: &[u8], text: &str) -> usize {
    String::from_utf8_lossy(file).matches(text).count()
}

#[test]
fn a_label_names_the_unlabelled_file_and_keeps_its_pixels() {
    for file in files().into_iter().chain([LOSSY_WEBP.into()]) {
        let result = labelled(&file, Some("studio"));
        assert!(is_present(&result) && !is_present(&file));
        assert_eq!(count(&result, &blake3::hash(&file).to_hex()), 2);
        assert_eq!(decode(&result).expect("an image"), decode(&file).expect("an image"));
        assert_eq!(count(&labelled(&file, None), "TC260"), 0);
    }
}

#[test]
fn a_producer_is_escaped_for_json_and_xml() {
    assert!(aigc("<\"画\\&>\u{ffff}", "").contains(r#":"&lt;\"画\\&amp;&gt;\uffff","#));
    assert!(is_present(&labelled(&files()[0], Some(&"&".repeat(128)))));
}

#[test]
fn an_existing_packet_keeps_all_but_the_labels_properties() {
    let theirs = "<rdf:Description a:Tool='x > y'{ e:DigitalSourceType = \"old\"} xmlns:AIGC='n'>\
        <!-- it's --><a:Note>a t:AIGC=\"cat\"</a:Note>{<t:AIGC>old</t:AIGC >}{<t:AIGC/>}\
        {<e:DigitalSourceType rdf:resource='old'/>}<a:B><![CDATA[<t:AIGC>]]></a:B>\
        </rdf:Description>";
    let kept: String = theirs.split(['{', '}']).step_by(2).collect();
    for file in files() {
        let file = with_only(&file, &theirs.replace(['{', '}'], "")).expect("it fits");
        let result = labelled(&file, Some("studio"));
        assert_eq!([&kept, PACKET_START, LABEL_START].map(|it| count(&result, it)), [1; 3]);
    }
}

#[test]
fn another_clusters_producer_is_replaced_only_by_a_producer() {
    let theirs = labelled(&files()[0], Some("theirs"));
    assert_eq!(labelled(&theirs, None), theirs);
    let ours = labelled(&theirs, Some("ours"));
    assert_eq!(["theirs", "\"ours", "trainedAlgorithmic"].map(|it| count(&ours, it)), [0, 2, 1]);
}

#[test]
fn a_packet_that_is_malformed_or_full_is_replaced() {
    let [_, jpeg, ..] = files();
    for theirs in ["<a b='".to_owned(), " ".repeat(65_200)] {
        let file = with_only(&jpeg, &theirs).expect("it fits");
        assert_eq!(labelled(&file, None), labelled(&jpeg, None));
    }
}

#[test]
fn only_the_label_is_carried() {
    for source in files() {
        let source = with_only(&source, "<rdf:Description a:Prompt='private'/>").expect("it fits");
        for derived in files() {
            assert_eq!(carry(&source, derived.clone()), derived);
            let source = labelled(&source, Some("studio"));
            let derived = carry(&source, derived);
            assert_eq!((label_of(&derived), count(&derived, "private")), (label_of(&source), 0));
        }
    }
}

#[test]
fn other_formats_and_truncated_headers_get_no_label() {
    assert_eq!(add(&Bytes::from_static(b"GIF89a"), None), None);
    for file in files() {
        assert!((0..file.len().min(60)).all(|end| add(&file.slice(..end), None).is_none()));
    }
}

proptest! {
    #[test]
    fn a_damaged_file_is_labelled_or_refused(kind in 0..5_usize, at: Index, byte: u8) {
        let mut file = labelled(&files()[kind], None).to_vec();
        *at.get_mut(&mut file) = byte;
        prop_assert!(add(&file.into(), Some("studio")).is_none_or(|it| is_present(&it)));
    }

    #[test]
    fn any_text_is_filtered_or_refused(text in "([<>/='\" 画]|t:AIGC|<!--|-->){0,24}") {
        prop_assert!(without_property(&text, ":AIGC").is_none_or(|it| it.len() <= text.len()));
    }
}

#[test]
fn stripping_removes_texts_and_keeps_the_pixels_and_a_label() {
    let image = RgbImage::from_fn(33, 17, |x, y| Rgb([x as u8, y as u8, 9]));
    let exif = || Some(b"MM\0\x2a\0\0\0\x08\0\0\0\0\0\0a secret".to_vec());
    let insert = |file: Bytes, at: usize, part: &[u8]| [&file[..at], part, &file[at..]].concat();
    let with_chunk = |kind: &&[u8; 4]| {
        let body = [&kind[..], b"prompt\0a secret"].concat();
        let checksum = crc32fast::hash(&body).to_be_bytes();
        Bytes::from(insert(to_png(&image), 33, &[&[0, 0, 0, 15], &body[..], &checksum].concat()))
    };
    let pngs = Vec::from_iter([b"tEXt", b"zTXt", b"iTXt", b"eXIf", b"comf"].iter().map(with_chunk));
    assert!(pngs.iter().all(|png| strip(png) == Some(to_png(&image))));

    let commented = insert(to_jpeg(&image, 90, None), 2, b"\xff\xfe\0\x0aa secret");
    let with_exif = [to_jpeg(&image, 90, exif()), to_webp(&image, exif()), commented.into()];
    let with_xmp = files().map(|file| xmp::write(&file, "a secret").expect("written"));
    for file in with_exif.into_iter().chain(with_xmp) {
        let stripped = strip(&file).expect("it can be stripped");
        assert_eq!([&file, &stripped].map(|it| count(it, "a secret")), [1, 0]);
        assert_eq!(decode(&stripped).expect("an image"), decode(&file).expect("an image"));
        assert!(is_present(&strip(&labelled(&file, None)).expect("it can be stripped")));
    }
    assert_eq!(strip(&Bytes::from_static(b"a video")), None);
}
