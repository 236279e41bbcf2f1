//! The folder for a cluster in a cloud, with everything that `terraform apply` needs: the root module, the modules that
//! it uses, the provider, and the package that the machines install.
//!
//! [`RELEASE_FILE`] has the checksums of package and provider. Those two are not in version control, so `--restore` finds
//! them again after a clone.
//!
//! | function | templates and secrets | modules | package and provider |
//! | --- | --- | --- | --- |
//! | `create` | new | new | new |
//! | `update` | kept | replaced, unless the user has changed them | replaced, unless this program belongs to the folder's release |
//! | `restore` | kept | kept | those that the folder names |

use std::path::Path;

use tera::{Context, Tera};

use super::binaries::{PACKAGE_FILE, Sources};
use super::git_modules::ModuleOrigin;
use super::modules::MODULES_FOLDER;
use super::provider::ProviderAddress;
use super::release::{RELEASE_FILE, Release, VERSION};
use super::{
    Action, Cloud, InitArgs, TEMPLATES, WriteReport, alerts, binaries, git_modules, modules, owned_files, secrets,
    unused_options, update,
};
use crate::failure::{CliError, CliResult};
use crate::folder::{NewFile, OutputFolder};

const GIT_ATTRIBUTES: &str = ".gitattributes";

struct Changes {
    new_files: Vec<NewFile>,
    /// They record the release: the lock file, and in an update the release file, the modules' checksums, or the files
    /// that name the modules' version.
    overwritten_files: Vec<NewFile>,
    /// The message for the user, in which the word FOLDER stands for the output folder.
    summary: &'static str,
}

pub(super) fn write(
    cloud: Cloud,
    args: &InitArgs,
    alert_address: Option<&str>,
    sources: &Sources,
    warnings: &mut Vec<String>,
) -> CliResult<WriteReport> {
    let changes = match args.action() {
        Action::Create => create(cloud, args, alert_address, sources, warnings)?,
        Action::Update => update(cloud, args, sources, warnings)?,
        Action::Restore => restore(cloud, args, sources)?,
    };
    write_changes(changes, &args.output)
}

fn write_changes(
    Changes { new_files: files, overwritten_files, summary }: Changes,
    output: &Path,
) -> CliResult<WriteReport> {
    let folder = OutputFolder::without_overwriting(output, "update it with --update");
    let names: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
    folder.check(&names)?;
    for file in &files {
        folder.write_file(file)?;
    }

    let overwriting_folder = OutputFolder::overwriting(output);
    for file in &overwritten_files {
        overwriting_folder.write_file(file)?;
    }

    let written_names = files.into_iter().chain(overwritten_files).map(|file| file.name).collect();
    Ok(WriteReport { files: written_names, summary: summary.to_owned() })
}

fn create(
    cloud: Cloud,
    args: &InitArgs,
    alert_address: Option<&str>,
    sources: &Sources,
    warnings: &mut Vec<String>,
) -> CliResult<Changes> {
    let mut modules = Vec::new();
    if args.modules_url.is_none() {
        modules = modules::read(&args.modules, cloud)?;
        modules.push(owned_files::checksums_file(&modules));
    }
    let package = sources.package(args.architecture.as_deref())?;

    let mut files = render_templates(cloud, args, package.is_arm)?;
    let mut binaries = sources.binaries(Some(package))?;
    binaries.release.modules_url.clone_from(&args.modules_url);
    warnings.extend(version_mismatch_warning(&binaries.release));
    let overwritten_files = vec![sources.address.lock_file(&args.output, &binaries.release)?];

    files.extend(modules);
    files.extend(secrets::files(args.cluster_name())?);
    files.push(binaries.release.to_file());
    if let Some(email) = alert_address {
        files.push(alerts::variables_file(email));
    }
    if !args.output.join(GIT_ATTRIBUTES).exists() {
        let text = "# Other line ends would change the machines' user data, and so replace them.\n* text=auto eol=lf\n";
        files.push(NewFile::new(GIT_ATTRIBUTES, text));
    }
    files.extend(binaries.into_files(sources.address));

    let summary = "Wrote a Terraform configuration to FOLDER. See FOLDER/README.md for the next steps.";
    Ok(Changes { new_files: files, overwritten_files, summary })
}

/// The old files are removed only after all new ones have been read.
fn restore(cloud: Cloud, args: &InitArgs, sources: &Sources) -> CliResult<Changes> {
    let Some(release) = Release::read(sources.output)? else {
        return Err(CliError::Text(format!(
            "{} has no {RELEASE_FILE}, so it names no release to restore. Copy {PACKAGE_FILE} and terraform.d/ from the person \
             who applied it last.",
            sources.output.display()
        )));
    };
    unused_options::refuse_for_cloud(cloud, args)?;

    let files = sources.restore(release)?.into_files(sources.address);
    binaries::remove(sources.output, sources.address)?;
    let summary = "Restored the package and the provider in FOLDER; continue with `terraform init`.";
    Ok(Changes { new_files: files, overwritten_files: Vec::new(), summary })
}

/// The old files are removed only after all new ones have been read.
fn update(cloud: Cloud, args: &InitArgs, sources: &Sources, warnings: &mut Vec<String>) -> CliResult<Changes> {
    let old_release = Release::read(&args.output)?;
    let old_origin = match &old_release {
        Some(Release { modules_url: Some(url), version, .. }) => ModuleOrigin::Git { url, version },
        _ => ModuleOrigin::Copies,
    };
    let modules_url = args.modules_url.clone().or(old_release.as_ref().and_then(|release| release.modules_url.clone()));

    let mut files = Vec::new();
    let mut overwritten_files = Vec::new();
    if let Some(url) = &modules_url {
        if args.modules != Path::new(MODULES_FOLDER) {
            return Err(CliError::Usage(format!("--modules has no effect, because the modules come from {url}")));
        }
        git_modules::require_in(&args.output, cloud, [old_origin, ModuleOrigin::Git { url, version: VERSION }])?;
        overwritten_files.extend(git_modules::updated_files(&args.output, cloud, old_origin, url)?);
    } else {
        modules::require_in(&args.output, cloud)?;
        files = modules::read(&args.modules, cloud)?;
        overwritten_files.push(owned_files::checksums_file(&files));
    }
    unused_options::refuse_for_cloud(cloud, args)?;

    let mut binaries = match old_release.clone() {
        Some(old_release) => update::with_release_file(sources, old_release, args.force, warnings)?,
        None => update::without_release_file(sources, warnings)?,
    };
    binaries.release.modules_url.clone_from(&modules_url);
    warnings.extend(version_mismatch_warning(&binaries.release));
    overwritten_files.push(binaries.release.to_file());
    overwritten_files.push(sources.address.lock_file(&args.output, &binaries.release)?);

    if matches!(old_origin, ModuleOrigin::Copies) {
        modules::remove(&args.output, cloud, &files)?;
    }
    if modules_url.is_some() {
        owned_files::remove_checksums(&args.output)?;
    }
    binaries::remove(&args.output, sources.address)?;
    files.extend(binaries.into_files(sources.address));

    let summary = "Updated Lockgate's files in FOLDER; `terraform init` and `terraform plan` show what that changes. \
                   Commit the changes; others then need --restore.";
    Ok(Changes { new_files: files, overwritten_files, summary })
}

fn version_mismatch_warning(release: &Release) -> Option<String> {
    let package = release.package.as_ref().filter(|package| package.version != release.version)?;
    Some(format!(
        "the package is version {}, but provider and modules are {}. Brokers refuse settings that they do not know: use the \
         package of the same release.",
        package.version, release.version
    ))
}

fn template_variables(cloud: Cloud, args: &InitArgs, is_arm: bool) -> Context {
    let mut context = Context::new();
    context.insert("name", args.cluster_name());
    context.insert("cloud", cloud.folder());
    context.insert("region", &args.region);
    context.insert("project", &args.project);
    context.insert("network", &args.network);
    context.insert("subnets", &args.subnets);
    context.insert("modules_url", &args.modules_url);
    let modules = if args.modules_url.is_some() { ".terraform/modules/cluster/terraform/modules" } else { "modules" };
    context.insert("module_page", &format!("{modules}/{}/README.md", cloud.folder()));
    context.insert("provider", ProviderAddress::Local.as_str());
    context.insert("arm", &is_arm);
    context.insert("size", &args.size.map(|size| size.choice(cloud, is_arm)));
    context
}

fn render_templates(cloud: Cloud, args: &InitArgs, is_arm: bool) -> CliResult<Vec<NewFile>> {
    let mut context = template_variables(cloud, args, is_arm);

    // The templates in parts/ are shared by all clouds. Each is rendered into a variable for the other templates.
    for (path, template) in TEMPLATES {
        if let Some(part) = path.strip_prefix("parts/") {
            let text = render(path, template, &context)?;
            context.insert(part.trim_end_matches(".tf"), text.trim_end());
        }
    }

    let mut files = Vec::new();
    for (path, template) in TEMPLATES {
        if let Some(file) = cloud.file_of(path) {
            let mut text = render(file, template, &context)?;
            if let Some(url) = &args.modules_url {
                text = git_modules::with_git_sources(&text, cloud, ModuleOrigin::Copies, url)
                    .expect("the templates name no version");
            }
            files.push(NewFile::new(file, text));
        }
    }
    Ok(files)
}

fn render(file: &str, template: &str, context: &Context) -> CliResult<String> {
    let escapes_html = false;
    Tera::one_off(template, context, escapes_html)
        .map_err(|error| CliError::Text(format!("The template of {file} is invalid: {error:?}.")))
}
