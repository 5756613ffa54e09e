//! A name leads `tenurectl` to one cell, whatever happens to the way there.

use serde_json::Value;

use super::machines::Machines;
use super::site::Site;

impl Site {
    /// Rewrites the list of known cells.
    fn edit_cells(&self, edit: impl FnOnce(&mut Value)) {
        let path = self.path("cells.json");
        let mut file: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        edit(&mut file);
        std::fs::write(path, file.to_string()).unwrap();
    }

    /// Gives each of the two cells the other's endpoints and certificates.
    pub(super) fn swap_endpoints(&self) {
        self.edit_cells(|file| {
            let [one, other] = &mut file["cells"].as_array_mut().unwrap()[..] else { panic!("want two cells") };
            std::mem::swap(&mut one["name"], &mut other["name"]);
        });
    }

    fn refuses(&self, line: &str, text: &str) {
        let output = self.run(line);
        let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(text), "{line}: {said}");
    }
}

#[test]
fn a_file_of_the_release_before_gains_the_identities_and_then_refuses_another_cell() {
    let site = Site::new(&[1, 1]);
    site.edit_cells(|file| drop(file.as_object_mut().unwrap().remove("identities").unwrap()));
    site.must("tenant create acme --cell east");
    site.must("cell status west");

    site.swap_endpoints();
    for line in ["tenant delete acme --cell west --yes", "cell status west", "cell downgrade west", "check"] {
        site.refuses(line, "another cell answers");
    }
    site.refuses("cell bind west", r#"known as "east""#);

    site.swap_endpoints();
    site.must("tenant get acme --cell east");
}

#[test]
fn the_same_cell_is_taken_by_another_way_and_a_rebuilt_one_when_it_is_bound() {
    let site = Site::new(&[1]);
    let socket_of = |cell: &Machines| format!("unix:{}", cell.path("m1/admin.sock").display());
    site.edit_cells(|file| file["cells"][0]["endpoints"][0] = "unix:gone".into());
    site.must(&format!("cell add west --endpoint {}", socket_of(&site.cells[0])));

    let rebuilt = Machines::new(1);
    site.refuses(&format!("cell add west --endpoint {}", socket_of(&rebuilt)), "is there already");
    site.edit_cells(|file| file["cells"][0]["endpoints"][0] = socket_of(&rebuilt).into());
    site.refuses("tenant list", "tenurectl cell bind west");
    site.must("cell bind west");
    site.must("tenant list");
}
