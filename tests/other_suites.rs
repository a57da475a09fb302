//! Says at the end of plain `cargo test` which suites it leaves out, and how to run them.

fn main() {
    println!(
        "\nLeft out: most tests with real agents, the simulation of clusters, and the fuzzing corpus.\n\
         Run them with scripts/test, or one subject with scripts/test NAME, as in scripts/test handlers.\n"
    );
}
