#!/usr/bin/env bash
# Strips `quorusd`, `quorus` and `quorus-kube`, and packs the same files in every form. `make dist` builds them and calls this.
#
#   deploy/pack.sh PROGRAMS OUT [FORM...]    FORM is archive, deb, wheel, image or chart; by default all are made
#   deploy/pack.sh --prepare [FORM...]       only installs what the forms need
#
# KUBECTL                 the kubectl for the image; by default that of conda-forge
# DEBFULLNAME, DEBEMAIL   the maintainer of the .deb
# PORTABLE                0 also packs programs that need newer libraries than RHEL 9 has
# SOURCE_DATE_EPOCH       the time of the packed files; by default that of the last commit
set -euo pipefail
umask 022
export LC_ALL=C.UTF-8

deploy=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
checkout=$(dirname "$deploy")
target=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}

fail() {
    echo "dist: $*" >&2
    exit 2
}

prepare() { # prepare FORM
    case $1 in
    archive) ;;
    deb) "$deploy/apt.sh" dpkg-dev ;;
    wheel)
        "$deploy/apt.sh" python3-venv
        wheel_tools=$("$deploy/tools.sh" "$deploy/wheel/requirements.txt")
        ;;
    image)
        "$deploy/apt.sh" buildah mmdebstrap uidmap
        if [[ -z ${KUBECTL:-} ]]; then
            KUBECTL=$("$checkout/scripts/conda.sh" kubectl kubectl kubernetes-client=1.34)/kubectl ||
                fail "the image needs kubectl: set KUBECTL to the path of that program"
        fi
        [[ -f $KUBECTL ]] || fail "KUBECTL is $KUBECTL, which is no file"
        base=$("$deploy/image/base.sh" ca-certificates,curl,git,tini)
        ;;
    chart) helm=$(command -v helm) || helm=$("$checkout/scripts/helm.sh")/helm || fail "the chart needs helm on PATH" ;;
    *) fail "$1 is no form; these are: archive, deb, wheel, image, chart" ;;
    esac
}

# Lays out the files that all forms have, as they are below /usr.
stage() {
    local program share=$root/share
    mkdir -p "$root/bin" "$share"/{doc/quorus,man/man1,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
    strip --remove-section=.comment -o "$root/bin/quorus-kube" "$programs/quorus-kube"
    python3 "$deploy/manual.py" "$root/bin/quorus-kube" "$share/man/man1"
    for program in quorusd quorus; do
        strip --remove-section=.comment -o "$root/bin/$program" "$programs/$program"
        "$root/bin/$program" completions bash >"$share/bash-completion/completions/$program"
        "$root/bin/$program" completions zsh >"$share/zsh/site-functions/_$program"
        "$root/bin/$program" completions fish >"$share/fish/vendor_completions.d/$program.fish"
        python3 "$deploy/manual.py" "$root/bin/$program" "$share/man/man1"
    done
    gzip --no-name --best "$share"/man/man1/*
    install -m 644 "$checkout"/{LICENSE,CHANGELOG.md} "$share/doc/quorus"
    (cd "$checkout" && python3 "$deploy/dependencies.py" "$share/doc/quorus")
}

pack_archive() {
    cp -al "$root" "$work/$name"
    tar --create --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -C "$work" "$name" |
        gzip --no-name -3 >"$made/$name.tar.gz"
}

pack_deb() {
    local folder=$work/deb maintainer="${DEBFULLNAME:-Quorus maintainers} <${DEBEMAIL:-maintainers@quorus.invalid}>" libraries control
    local doc=$folder/usr/share/doc/quorus
    cp -r --no-preserve=mode "$deploy/deb/root" "$folder"
    cp -al "$root/." "$folder/usr"
    mv "$folder"/usr/share/zsh/{site-functions,vendor-completions}
    gzip --no-name --best <"$doc/CHANGELOG.md" >"$doc/NEWS.gz"
    printf 'quorus (%s) unstable; urgency=medium\n\n  * NEWS.gz lists the changes.\n\n -- %s  %s\n' \
        "$version" "$maintainer" "$(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")" | gzip --no-name --best >"$doc/changelog.gz"
    rm "$doc"/{LICENSE,CHANGELOG.md}

    install -D -t "$folder/DEBIAN" "$deploy"/deb/DEBIAN/{postinst,prerm,postrm}
    # dpkg-shlibdeps runs only beside this file.
    install -D /dev/null "$work/debian/control"
    libraries=$(cd "$work" && dpkg-shlibdeps -O "$folder"/usr/bin/*)
    control=$(<"$deploy/deb/DEBIAN/control")
    control=${control/@VERSION@/"$version"}
    control=${control/@ARCHITECTURE@/"$(dpkg --print-architecture)"}
    control=${control/@MAINTAINER@/"$maintainer"}
    control=${control/@SIZE@/"$(du --summarize --apparent-size --block-size=1K "$folder" | cut -f 1)"}
    control=${control/@LIBRARIES@/"${libraries#*=}"}
    echo "$control" >"$folder/DEBIAN/control"
    (cd "$folder" && find etc -type f -printf '/%p\n' | sort >DEBIAN/conffiles && find lib usr -type f | sort | xargs md5sum >DEBIAN/md5sums)
    dpkg-deb --root-owner-group -Zgzip -z3 --build "$folder" "$made" >/dev/null
}

pack_wheel() {
    local folder=$work/wheel
    local info=$folder/quorus_bin-$version.dist-info
    mkdir -p "$info/licenses" "$folder/quorus_bin-$version.data"
    cp -al "$root/bin" "$folder/quorus_bin-$version.data/scripts"
    cp "$root"/share/doc/quorus/{LICENSE,DEPENDENCIES.tsv,DEPENDENCY-LICENSES.txt} "$info/licenses"
    sed "s/@VERSION@/$version/" "$deploy/wheel/METADATA" >"$info/METADATA"
    printf 'Wheel-Version: 1.0\nGenerator: quorus\nRoot-Is-Purelib: false\nTag: py3-none-linux_%s\n' "$machine" >"$info/WHEEL"
    "$wheel_tools/wheel" pack --dest-dir "$work" "$folder" >/dev/null
    # auditwheel finds the oldest Linux on which the programs run, and names the wheel after it.
    logged "$wheel_tools/auditwheel" repair --patcher none --zip-compression-level 3 --wheel-dir "$made" "$work"/*.whl
}

pack_image() {
    local buildah=(buildah --root "$target/images" --runroot "$work/run") from
    from=localhost/base:$(stat --format '%n %Y' "$base" | cksum | cut -d ' ' -f 1)
    if ! "${buildah[@]}" inspect --type image "$from" &>/dev/null; then
        logged "${buildah[@]}" rmi --all --force
        logged "${buildah[@]}" from --name "base-$$" scratch
        logged "${buildah[@]}" add "base-$$" "$base" /
        logged "${buildah[@]}" commit --rm "base-$$" "$from"
    fi
    mkdir "$work/image"
    cp -al "$root" "$work/image/root"
    install "$KUBECTL" "$work/image/kubectl"
    logged "${buildah[@]}" build --isolation chroot --pull-never --timestamp "$SOURCE_DATE_EPOCH" --file "$deploy/image/Containerfile" \
        --build-arg BASE="$from" --build-arg VERSION="$version" --build-arg REVISION="$revision" \
        --tag "docker-archive:$made/$name.image.tar:localhost/quorus:$version" "$work/image"
    sed -E "s|localhost/quorus:[0-9.]+|localhost/quorus:$version|" "$deploy/compose/compose.yaml" >"$made/compose.yaml"
}

pack_chart() {
    logged "$helm" package --version "$version" --app-version "$version" --destination "$made" "$deploy/helm/quorus"
}

logged() { # logged COMMAND...: shows its output only if it fails
    "$@" &>"$work/log" || { cat "$work/log" >&2 && return 1; }
}

if [[ ${1:-} == --prepare ]]; then forms=("${@:2}"); else
    (($# >= 2)) || fail "usage: deploy/pack.sh PROGRAMS OUT [archive] [deb] [wheel] [image] [chart]"
    programs=$1 out=$2 forms=("${@:3}")
    [[ -x $programs/quorusd && -x $programs/quorus && -x $programs/quorus-kube ]] ||
        fail "$programs must have the programs quorusd, quorus and quorus-kube; \`make dist\` builds them"
    "$deploy/portable.sh" "$programs"/{quorusd,quorus,quorus-kube} || [[ ${PORTABLE:-} == 0 ]] ||
        fail "build the programs with \`make dist\` on Debian 12, or set PORTABLE=0 to pack them for newer systems only"
fi
((${#forms[@]})) || forms=(archive deb wheel image chart)
for form in "${forms[@]}"; do prepare "$form"; done
[[ $1 != --prepare ]] || exit 0

read -r _ version < <("$programs/quorusd" --version)
[[ $("$programs/quorus" --version) == "quorus $version" ]] || fail "quorus and quorusd in $programs have different versions"
[[ $("$programs/quorusd" version) != *debug ]] || echo "dist: these are debug builds, which are only good for tests" >&2
machine=$(uname -m)
name=quorus-$version-linux-$machine
revision=$(git -C "$checkout" rev-parse HEAD 2>/dev/null || true)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$checkout" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

mkdir -p "$out" "$target"
work=$(realpath "$(mktemp -d "$target/pack.XXXXXX")")
trap 'rm -rf --one-file-system "$work"' EXIT
root=$work/root made=$work/made
mkdir "$made"

stage
for form in "${forms[@]}"; do
    echo "dist: packing the $form" >&2
    "pack_$form"
done
cp "$root/share/doc/quorus/DEPENDENCIES.tsv" "$made"
(cd "$made" && sha256sum -- * >../SHA256SUMS && mv ../SHA256SUMS .)

# The files of the last call go only now, when all new ones are there.
if [[ -f $out/SHA256SUMS ]]; then
    while read -r _ file; do
        [[ $file != quorus[-_]* || $file == */* ]] || rm -f "$out/$file"
    done <"$out/SHA256SUMS"
fi
(cd "$made" && du --human-readable --apparent-size -- *)
mv "$made"/* "$out"
echo "dist: the files are in $out" >&2
