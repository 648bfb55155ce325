# shellcheck shell=bash
# Functions with which the examples build images from the packages of Debian 13, without a registry or a Docker engine.
# They need root, mmdebstrap and buildah. Packages are extracted but not configured, which takes seconds and not minutes.
#
# If BUILD_CACHE names a directory, it keeps the downloads and the extracted packages for later builds.

umask 022
examples=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work" # apt downloads as another user.
cache=$(realpath -m "${BUILD_CACHE:-$work/cache}")
mkdir -p "$cache/layers"

base_packages=(base-files base-passwd bash busybox coreutils dash findutils gosu grep hostname libc-bin mawk sed)

# Runs apt-get on Debian 13, with none of the host's state.
debian_apt() {
    APT_CONFIG=$cache/apt/apt.conf apt-get -qq "$@"
}

own_buildah() {
    buildah --storage-driver vfs --root "$work/storage" --runroot "$work/run" "$@"
}

# Makes the directory $2 into the layer $1.
pack_layer() {
    rm -rf "$2"/usr/share/{doc,info,lintian,locale,man}
    tar --create --numeric-owner --file "$cache/partial.tar" --directory "$2" .
    mv "$cache/partial.tar" "$cache/layers/$1.tar"
    rm -rf "$2"
}

has_layer() {
    [ -f "$cache/layers/$1.tar" ]
}

# Sets up `debian_apt` with the mirror in the sources.list $1.
configure_apt() {
    mkdir -p "$cache"/apt/{empty,lists/partial}
    touch "$cache/apt/status"
    sed -n '/^deb /{p;s/^deb /deb-src /p;q}' "$1" >"$cache/apt/sources.list"
    cat >"$cache/apt/apt.conf" <<END
Acquire::Languages "none";
APT::Install-Recommends "false";
APT::Sandbox::User "root";
Dir::Cache "$cache/apt";
Dir::Etc::Parts "$cache/apt/empty";
Dir::Etc::SourceList "$cache/apt/sources.list";
Dir::Etc::SourceParts "$cache/apt/empty";
Dir::State::Lists "$cache/apt/lists";
Dir::State::Status "$cache/apt/status";
END
    debian_apt update
}

# Builds the image `base`, which stands for `debian:trixie-slim`. Call this first.
build_base() {
    local root=$work/base
    if ! has_layer base; then
        mmdebstrap --quiet --variant=extract --include="${base_packages[*]}" trixie "$root"
        configure_apt "$root/etc/apt/sources.list"

        cp "$root/usr/share/base-passwd/passwd.master" "$root/etc/passwd"
        cp "$root/usr/share/base-passwd/group.master" "$root/etc/group"
        cp "$root/usr/share/libc-bin/nsswitch.conf" "$root/etc"
        mkdir -p "$root/usr/local/bin"
        ln -s /run "$root/var/run"
        ln -s mawk "$root/usr/bin/awk"
        ln -s busybox "$root/usr/bin/wget"
        rm -rf "${root:?}"/{dev/*,etc/apt,etc/hostname,etc/resolv.conf,usr/lib/*/gconv}
        pack_layer base "$root"
    fi

    build_image base "$examples/Containerfile.base"
}

# Lists the packages that installing the arguments would bring.
dependencies() {
    debian_apt --simulate install "$@" | awk '$1 == "Inst" { print $2 }' | sort
}

# Extracts exactly the given packages into the directory $1.
extract() {
    local root=$1 downloads package
    shift
    downloads=$(mktemp -d -p "$work")
    (cd "$downloads" && debian_apt download "$@")
    for package in "$downloads"/*.deb; do
        dpkg-deb --extract "$package" "$root"
    done
}

# Makes the layer $1 from packages and from those of their dependencies that the base lacks. It leaves out the tools that
# configure packages, and PostgreSQL's JIT compiler.
package_layer() {
    local name=$1 packages
    local unused='adduser|debconf|dpkg|iproute2|libllvm.*|libz3.*|locales|libc-l10n|passwd|.*perl.*|postgresql-.*common.*'
    shift
    if has_layer "$name"; then
        return
    fi

    packages=$(comm -23 <(dependencies "$@") <(dependencies "${base_packages[@]}") | grep -Evx "$unused")
    # shellcheck disable=SC2086 # One word is one package.
    extract "$work/$name" $packages
    pack_layer "$name" "$work/$name"
}

# Builds the image $1 from the Containerfile $2. Its context is that file's directory, and the layers in `layers/`.
build_image() {
    local context
    context=$(mktemp -d -p "$work")
    cp -r "$(dirname "$2")/." "$context"
    cp -r --link "$cache/layers" "$context" 2>/dev/null || cp -r "$cache/layers" "$context"
    own_buildah bud --quiet --pull-never --isolation chroot --format docker \
        --file "$2" --tag "$1" --iidfile "$work/${1//\//-}.id" "$context" >/dev/null
}

# Writes images to the directory $1, each as a docker-archive.
save_images() {
    local directory=$1 image name
    shift
    mkdir -p "$directory"
    for image; do
        name=${image//\//-}
        rm -f "$directory/$name.tar"
        # Pushing by name would add buildah's local name as a second tag.
        own_buildah push --quiet "$(cut -d: -f2 "$work/$name.id")" "docker-archive:$directory/$name.tar:$image:latest"
    done
}
