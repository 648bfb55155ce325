//! The owners of Java's classes, and the places of their sources.

use crate::code::Origin;

/// The packages of the platform, of other languages' libraries, of test runners, and of the tools that tests use.
pub(super) const RUNTIME_PACKAGES: &[&str] = &[
    "java.",
    "javax.",
    "jdk.",
    "sun.",
    "com.sun.",
    "kotlin.",
    "scala.",
    "groovy.",
    "org.codehaus.",
    "junit.",
    "org.junit.",
    "org.opentest4j.",
    "org.testng.",
    "picocli.",
    "org.apache.maven.",
    "org.eclipse.aether.",
    "org.eclipse.sisu.",
    "org.gradle.",
    "worker.org.gradle.",
    "org.jacoco.",
    "org.hamcrest.",
    "org.assertj.",
    "org.mockito.",
    "net.bytebuddy.",
];
/// The directories of a module's sources, under Maven, under Gradle, and without a build tool.
const SOURCE_ROOTS: [&str; 6] =
    ["/src/main/java", "/src/test/java", "/src/main/kotlin", "/src/test/kotlin", "/src", ""];
/// Those of its classes. A test runner loads them without naming them on its command line.
const CLASS_ROOTS: [&str; 4] =
    ["target/classes", "target/test-classes", "build/classes/java/main", "build/classes/java/test"];
/// A module is at most this far above its classes, as in `build/classes/java/main`.
const MAX_CLASS_DEPTH: usize = 4;

/// The files that a JVM sees, by their absolute paths.
pub(crate) trait Files {
    fn is_file(&mut self, path: &str) -> bool;
    fn is_directory(&mut self, path: &str) -> bool;
}

/// The binary name of a class, such as `shop.Cart$Item`.
#[derive(Clone)]
pub(crate) struct ClassName(pub(crate) String);

impl ClassName {
    /// Returns `None` for an array.
    pub(super) fn of_signature(signature: &str) -> Option<Self> {
        Some(Self(signature.strip_prefix('L')?.strip_suffix(';')?.replace('/', ".")))
    }

    /// Returns whether it is a runtime's, or has been generated, as for a lambda or a proxy.
    pub(crate) fn is_runtime(&self) -> bool {
        RUNTIME_PACKAGES.iter().any(|prefix| self.0.starts_with(prefix))
            || ["$$", "$Proxy", "$Mockito"].iter().any(|mark| self.0.contains(mark))
    }

    pub(crate) fn without_package(&self) -> &str {
        self.0.rsplit('.').next().unwrap_or_default()
    }

    /// Returns the name of a source file within the packages, such as `shop/Cart.java`.
    pub(crate) fn in_package(&self, file: &str) -> String {
        let package = &self.0[..self.0.len() - self.without_package().len()];
        package.replace('.', "/") + file
    }
}

/// The directories of a project that exist.
#[derive(Default)]
pub(crate) struct Roots {
    of_classes: Vec<String>,
    of_sources: Vec<String>,
}

impl Roots {
    /// Searches around a working directory, and around those of some paths that are directories.
    pub(crate) fn find(files: &mut impl Files, directory: &str, paths: &[String]) -> Self {
        let directory = directory.trim_end_matches('/');
        let mut of_classes = Vec::new();
        for path in paths.iter().map(String::as_str).chain(CLASS_ROOTS) {
            let root = match path.trim_start_matches("./").trim_end_matches('/') {
                "" | "." => directory.to_owned(),
                absolute if absolute.starts_with('/') => absolute.to_owned(),
                relative => format!("{directory}/{relative}"),
            };
            if !of_classes.contains(&root) && files.is_directory(&root) {
                of_classes.push(root);
            }
        }

        let mut modules = vec![directory];
        for root in of_classes.iter().filter(|root| *root != directory) {
            let above = root.rmatch_indices('/').map(|(end, _)| &root[..end]);
            modules.push(root);
            modules.extend(above.take(MAX_CLASS_DEPTH));
        }

        let mut of_sources = Vec::new();
        for module in modules {
            for root in SOURCE_ROOTS.map(|root| format!("{module}{root}")) {
                if !of_sources.contains(&root) && files.is_directory(&root) {
                    of_sources.push(root);
                }
            }
        }
        Self { of_classes, of_sources }
    }

    /// Returns the path of a source file, by its name within the packages.
    pub(crate) fn source(&self, files: &mut impl Files, name: &str) -> Option<String> {
        self.of_sources.iter().map(|root| format!("{root}/{name}")).find(|path| files.is_file(path))
    }

    /// A class is the project's if it has no package, is not in an archive, or has its source at hand.
    pub(crate) fn origin(&self, files: &mut impl Files, class: &ClassName) -> Origin {
        if class.is_runtime() {
            return Origin::Runtime;
        }

        let path = class.0.replace('.', "/");
        let outermost = path.split('$').next().unwrap_or_default();
        let is_project = !path.contains('/')
            || self.of_classes.iter().any(|root| files.is_file(&format!("{root}/{path}.class")))
            || self.source(files, &format!("{outermost}.java")).is_some();
        if is_project { Origin::Project } else { Origin::Dependency }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Files for &[&str] {
        fn is_file(&mut self, path: &str) -> bool {
            self.contains(&path)
        }

        fn is_directory(&mut self, path: &str) -> bool {
            self.iter().any(|file| file.starts_with(&format!("{path}/")))
        }
    }

    #[test]
    fn origin_follows_the_class_path_and_the_sources() {
        let mut files: &[&str] = &[
            "/p/app/src/test/java/shop/CartTest.java",
            "/p/core/target/classes/shop/Stock.class",
            "/p/core/src/main/java/shop/Stock.java",
        ];
        let paths = ["/p/core/target/classes/", "lib/gson.jar"].map(String::from);
        let roots = Roots::find(&mut files, "/p/app", &paths);

        for (class, origin) in [
            ("shop.CartTest$1", Origin::Project),
            ("shop.Stock", Origin::Project),
            ("Main", Origin::Project),
            ("com.google.gson.Gson", Origin::Dependency),
            ("org.junit.Assert", Origin::Runtime),
            ("shop.Stock$$Lambda$1", Origin::Runtime),
        ] {
            assert_eq!(roots.origin(&mut files, &ClassName(class.into())), origin, "{class}");
        }
        assert_eq!(roots.source(&mut files, "shop/Stock.java").as_deref(), Some(files[2]));
    }
}
