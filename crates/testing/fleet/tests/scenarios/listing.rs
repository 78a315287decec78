//! Lists of volumes.

use crate::publications::volume;
use crate::*;

#[test]
fn volumes_are_selected_by_label_across_pages() {
    let mut fleet = start(Layout { volumes: 6, attached: 0, ..USUAL });
    for (id, key, value) in
        [(2, "team", "search"), (3, "team", "billing"), (5, "team", "search"), (5, "tier", "1")]
    {
        let (volume, set_labels) = (volume(&fleet, id), [(key.to_owned(), value.to_owned())].into());
        fleet.call(v1::ModifyVolumeRequest { volume, set_labels, ..Default::default() }).unwrap();
    }
    let mut list = |labels: &[&str]| {
        let labels = labels.iter().map(ToString::to_string).collect();
        let (mut request, mut ids) =
            (v1::ListVolumesRequest { labels, page_size: 1, ..Default::default() }, Vec::new());
        loop {
            let page = fleet.call(request.clone()).map_err(|refused| refused.code)?;
            ids.extend(page.volumes.iter().map(|volume| volume.id));
            if page.next == 0 {
                return Ok(ids);
            }
            request.after = page.next;
        }
    };
    assert_eq!(list(&["team"]), Ok(vec![2, 3, 5]));
    assert_eq!(list(&["team=search"]), Ok(vec![2, 5]));
    assert_eq!(list(&["team=search", "tier"]), Ok(vec![5]));
    assert_eq!(list(&["team=nobody"]), Ok(vec![]));
    assert_eq!(list(&["team!=search"]), Err("invalid"));
    assert_eq!(list(&["team"; 65]), Err("invalid"));
}
