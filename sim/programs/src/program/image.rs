//! The options of a program that runs in an image.

use std::{path::Path, sync::Arc};

use sim_image::{
    Image,
    config::HealthCheck,
    container::{Container, Mount, Settings, Source},
    host::executable::FileSystem,
    source::Sources,
};
use sim_linux::launch::{container::Health, recipe::Readiness};

use super::Program;

/// Images.
impl Program {
    /// Describes the program of a container image, which sees nothing of the host.
    ///
    /// `reference` is the path of an OCI layout or of an archive of `docker save`, which begins with `.` or `/`. Or it is a name
    /// such as `postgres:17`, which docker, podman or skopeo fetches. The image's entrypoint, command, environment, user, working
    /// directory, stop signal and health check apply, and [arguments](Self::args) replace its command. All other commands of the
    /// role are the image's too, and the paths of initial files start at its working directory.
    ///
    /// ```no_run
    /// use programs::Program;
    ///
    /// let database = Program::image("postgres:17")
    ///     .env("POSTGRES_PASSWORD", "secret")
    ///     .mount("/docker-entrypoint-initdb.d/schema.sql", "schema.sql")
    ///     .ready_when_listening(5432)
    ///     .initializes_once();
    /// ```
    pub fn image(reference: &str) -> Self {
        match Sources::new(Path::new(""), None).find(reference) {
            Ok(image) => Self::of_image(image),
            Err(error) => Self::idle().with_mistake(error),
        }
    }

    pub(crate) fn of_image(image: Arc<Image>) -> Self {
        let check = image.config.healthcheck.clone();
        Self { image: Some(Settings::new(image)), ..Self::idle() }.health_check(&check)
    }

    /// Replaces the entrypoint of its image, and drops the image's command.
    pub fn entrypoint(self, command: impl IntoIterator<Item: Into<String>>) -> Self {
        let words = command.into_iter().map(Into::into).collect();
        self.with_settings("`entrypoint`", |settings| settings.entrypoint = Some(words))
    }

    /// Replaces the user of its image, by `USER` or `USER:GROUP`. Each is a name in the image, or a number.
    pub fn user(self, user: impl Into<String>) -> Self {
        self.with_settings("`user`", |settings| settings.user = Some(user.into()))
    }

    /// Shows a file or a directory of the host at a path in its image. Each node's changes stay on its own simulated disk.
    pub fn mount(self, path: impl Into<String>, source: impl AsRef<Path>) -> Self {
        self.bind(&path.into(), source.as_ref(), false)
    }

    /// Starts its image once, alone, and stops it when it is ready. Every run starts from the disk that this leaves, and so does
    /// not repeat an initialization such as `initdb`.
    pub fn initializes_once(self) -> Self {
        self.initializing(true)
    }

    pub(crate) fn initializing(mut self, is_once: bool) -> Self {
        self.recipe.initializes_once = is_once;
        self.recipe.may_initialize_once = false;
        self.with_settings("`initialize`", |_| {})
    }

    /// Lets its first start run only once, if that turns out to need no other node.
    pub(crate) fn initializing_if_independent(mut self) -> Self {
        self.recipe.may_initialize_once = true;
        self
    }

    pub(super) fn bind(self, path: &str, source: &Path, is_read_only: bool) -> Self {
        if let Err(error) = source.metadata() {
            let source = source.display();
            return self.with_mistake(format!(
                "cannot read the host's {source}, to mount it at {path} in the container: {error}"
            ));
        }

        self.with_settings("`mounts`", |settings| {
            let target = Path::new("/").join(settings.directory()).join(path);
            let source = Source::Bind(source.into());
            settings.mounts.push(Mount {
                target: target.to_string_lossy().into(),
                source,
                is_read_only,
            });
        })
    }

    /// Changes the settings of its image. `option` is what needs one.
    pub(crate) fn with_settings(
        mut self,
        option: &str,
        change: impl FnOnce(&mut Settings),
    ) -> Self {
        let Some(settings) = &mut self.image else {
            return self.with_mistake(format!("{option} needs an image"));
        };

        change(settings);
        self.recipe.container = None;
        self
    }

    /// Replaces its health check, which makes it ready, and which it must pass again after the faults.
    pub(crate) fn health_check(mut self, check: &HealthCheck) -> Self {
        let shell = self.image.as_ref().map_or(&[][..], |settings| &settings.image.config.shell);
        self.recipe.health = Health::of(check, shell);
        self.recipe.readiness = self.recipe.health.as_ref().map(|_| Readiness::Healthy);
        self.ready_within(check.limit())
    }

    pub(crate) fn has_health_check(&self) -> bool {
        self.recipe.health.is_some()
    }

    /// Returns where its commands are.
    pub(crate) fn file_system(&self) -> FileSystem {
        if self.image.is_some() { FileSystem::Image } else { FileSystem::Host }
    }

    /// Returns its container, if it has an image.
    pub(crate) fn container(&mut self) -> Result<Option<Arc<Container>>, String> {
        self.image.as_ref().map(|settings| self.recipe.build_container(settings)).transpose()
    }

    /// Assembles its container, and makes the entrypoint its executable.
    pub(super) fn resolve_image(&mut self) -> Result<(), String> {
        let Some(settings) = &self.image else { return Ok(()) };
        if self.upgrade.is_some() {
            return Err("an image cannot have an `upgrade`".into());
        }
        if self.recipe.initializes_once && !self.recipe.setup.is_empty() {
            return Err("it takes either `initialize` or a `setup`".into());
        }

        self.recipe.build_container(settings)?;
        self.executable = Some(self.recipe.apply_entrypoint(settings, self.has_arguments)?.into());
        Ok(())
    }
}
