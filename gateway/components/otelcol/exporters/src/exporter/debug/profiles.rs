//! Formats OTLP profiles as text.

use protos::{profiles, resources};

/// Returns one line for each resource and each profile of a request, up to `lines_max` lines.
pub fn describe_profiles(body: &[u8], lines_max: usize) -> String {
    let lines = resources(body).enumerate().flat_map(|(index, resource)| {
        let attributes: Vec<_> = resource
            .attributes()
            .map(|attribute| format!("{}={}", attribute.key, attribute.value))
            .collect();
        let heading = format!("ResourceProfiles #{index} {}\n", attributes.join(" "));
        let lines = profiles::of_resource(resource)
            .map(|profile| format!("Profile samples={}\n", profiles::count_samples(profile)));
        std::iter::once(heading).chain(lines)
    });
    lines.take(lines_max).collect()
}
