#!/usr/bin/env bash
# Strips the programs, and packs the same files in every form. `make dist` builds them and calls this.
#
#   deploy/pack.sh PROGRAMS OUT [FORM...]    FORM is archive, deb, wheel, image, chart or tools; by default all are made
#   deploy/pack.sh --prepare [FORM...]       only installs what the forms need, and prints the names of their programs
#
# The package `quorus` has `quorusd`, `quorus`, `quorus-kube` and `quorus-sql`. With `tools`, each of archive, deb and wheel is also made
# for the package `quorus-tools`, which has `quorus-chaos` and `quorus-bench`.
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
    *) fail "$1 is no form; these are: archive, deb, wheel, image, chart, tools" ;;
    esac
}

# These two lay out the files that all forms of a package have, as they are below /usr.
stage_quorus() {
    local program share=$root/share
    stage quorusd quorus quorus-kube quorus-sql
    mkdir -p "$share"/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
    for program in quorusd quorus; do
        "$root/bin/$program" completions bash >"$share/bash-completion/completions/$program"
        "$root/bin/$program" completions zsh >"$share/zsh/site-functions/_$program"
        "$root/bin/$program" completions fish >"$share/fish/vendor_completions.d/$program.fish"
    done
}

stage_tools() {
    stage quorus-chaos quorus-bench
    # The program has the experiments built in. These files are for people who write their own.
    mkdir "$root/share/quorus"
    cp -r --no-preserve=mode "$checkout/chaos/experiments" "$root/share/quorus"
}

stage() { # stage PROGRAM...
    local program doc=$root/share/doc/$package man=$root/share/man/man1
    mkdir -p "$root/bin" "$doc" "$man"
    for program; do
        strip --remove-section=.comment -o "$root/bin/$program" "$programs/$program"
        # The pages of `quorus bench` have the same names.
        [[ $program == quorus-bench ]] || python3 "$deploy/manual.py" "$root/bin/$program" "$man"
    done
    gzip --no-name --best "$man"/*
    install -m 644 "$checkout"/{LICENSE,CHANGELOG.md} "$doc"
    (cd "$checkout" && python3 "$deploy/dependencies.py" "$doc" "$@")
}

pack_archive() {
    # With the underscore, `quorus-*.tar.gz` matches only the archive of the package `quorus`.
    local name=${package/-/_}-$version-linux-$machine
    cp -al "$root" "$work/$name"
    tar --create --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -C "$work" "$name" |
        gzip --no-name -3 >"$made/$name.tar.gz"
}

pack_deb() {
    local folder=$work/deb maintainer="${DEBFULLNAME:-Quorus maintainers} <${DEBEMAIL:-maintainers@quorus.invalid}>" libraries control
    local doc=$folder/usr/share/doc/$package
    cp -r --no-preserve=mode "$sources/deb/root" "$folder"
    cp -al "$root/." "$folder/usr"
    mkdir "$folder/DEBIAN"
    if [[ $package == quorus ]]; then
        mv "$folder"/usr/share/zsh/{site-functions,vendor-completions}
        install -t "$folder/DEBIAN" "$deploy"/deb/DEBIAN/{postinst,prerm,postrm}
        (cd "$folder" && find etc -type f -printf '/%p\n' | sort >DEBIAN/conffiles)
    else
        install -m 644 "$deploy/deb/root/usr/share/doc/quorus/copyright" "$doc"
    fi
    gzip --no-name --best <"$doc/CHANGELOG.md" >"$doc/NEWS.gz"
    printf 'quorus (%s) unstable; urgency=medium\n\n  * NEWS.gz lists the changes.\n\n -- %s  %s\n' \
        "$version" "$maintainer" "$(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")" | gzip --no-name --best >"$doc/changelog.gz"
    rm "$doc"/{LICENSE,CHANGELOG.md}

    # dpkg-shlibdeps runs only beside this file.
    install -D /dev/null "$work/debian/control"
    # A compiler that is not Debian's may have put its own libraries before those of the system.
    libraries=$(cd "$work" && dpkg-shlibdeps -l"/lib/$(dpkg-architecture --query DEB_HOST_MULTIARCH)" -O "$folder"/usr/bin/*)
    control=$(<"$sources/deb/DEBIAN/control")
    control=${control//@VERSION@/"$version"}
    control=${control/@ARCHITECTURE@/"$(dpkg --print-architecture)"}
    control=${control/@MAINTAINER@/"$maintainer"}
    control=${control/@SIZE@/"$(du --summarize --apparent-size --block-size=1K --exclude=DEBIAN "$folder" | cut -f 1)"}
    control=${control/@LIBRARIES@/"${libraries#*=}"}
    echo "$control" >"$folder/DEBIAN/control"
    (cd "$folder" && find -- * -type f ! -path 'DEBIAN/*' ! -path 'etc/*' | sort | xargs md5sum >DEBIAN/md5sums)
    dpkg-deb --root-owner-group -Zgzip -z3 --build "$folder" "$made" >/dev/null
}

pack_wheel() {
    local folder=$work/wheel name
    name=$(sed -n '/^Name: /{s///; s/-/_/g; p}' "$sources/wheel/METADATA")-$version
    local info=$folder/$name.dist-info data=$folder/$name.data
    mkdir -p "$info/licenses" "$data"
    cp -al "$root/bin" "$data/scripts"
    if [[ -d $root/share/quorus ]]; then
        mkdir -p "$data/data/share"
        cp -al "$root/share/quorus" "$data/data/share"
    fi
    cp "$root/share/doc/$package"/{LICENSE,DEPENDENCIES.tsv,DEPENDENCY-LICENSES.txt} "$info/licenses"
    sed "s/@VERSION@/$version/" "$sources/wheel/METADATA" >"$info/METADATA"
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
        --tag "docker-archive:$made/quorus-$version-linux-$machine.image.tar:localhost/quorus:$version" "$work/image"
    sed -E "s|localhost/quorus:[0-9.]+|localhost/quorus:$version|" "$deploy/compose/compose.yaml" >"$made/compose.yaml"
}

pack_chart() {
    logged "$helm" package --version "$version" --app-version "$version" --destination "$made" "$deploy/helm/quorus"
}

logged() { # logged COMMAND...: shows its output only if it fails
    "$@" &>"$work/log" || { cat "$work/log" >&2 && return 1; }
}

pack() { # pack PACKAGE SOURCES STAGE FORM...: SOURCES has the folders deb and wheel
    local package=$1 sources=$2 work=$temporary/$1 root=$temporary/$1/root form
    "$3"
    for form in "${@:4}"; do
        echo "dist: packing the $form of $package" >&2
        "pack_$form"
    done
}

if [[ ${1:-} == --prepare ]]; then words=("${@:2}"); else
    (($# >= 2)) || fail "usage: deploy/pack.sh PROGRAMS OUT [archive] [deb] [wheel] [image] [chart] [tools]"
    programs=$1 out=$2 words=("${@:3}")
fi
((${#words[@]})) || words=(archive deb wheel image chart tools)
forms=() tools_forms=() needed=(quorusd quorus quorus-kube quorus-sql)
for word in "${words[@]}"; do
    [[ $word == tools ]] || forms+=("$word")
    if [[ " ${words[*]} " == *" tools "* && $word =~ ^(archive|deb|wheel)$ ]]; then tools_forms+=("$word"); fi
done
if [[ " ${words[*]} " == *" tools "* ]]; then
    ((${#tools_forms[@]})) || fail "the tools need a form, too: archive, deb or wheel"
    needed+=(quorus-chaos quorus-bench)
fi

if [[ $1 != --prepare ]]; then
    [[ -x $programs/quorusd && -x $programs/quorus && -x $programs/quorus-kube && -x $programs/quorus-sql ]] ||
        fail "$programs must have the programs quorusd, quorus, quorus-kube and quorus-sql; \`make dist\` builds them"
    ((${#tools_forms[@]} == 0)) || [[ -x $programs/quorus-chaos && -x $programs/quorus-bench ]] ||
        fail "for the tools, $programs must have the programs quorus-chaos and quorus-bench; \`make dist\` builds them"
    "$deploy/portable.sh" "${needed[@]/#/"$programs/"}" || [[ ${PORTABLE:-} == 0 ]] ||
        fail "build the programs with \`make dist\` on Debian 12, or set PORTABLE=0 to pack them for newer systems only"
fi
for form in "${forms[@]}"; do prepare "$form" >&2; done
if [[ $1 == --prepare ]]; then
    echo "${needed[*]}"
    exit
fi

read -r _ version < <("$programs/quorusd" --version)
for program in "${needed[@]}"; do
    [[ $("$programs/$program" --version) == "$program $version" ]] || fail "$program and quorusd in $programs have different versions"
done
[[ $("$programs/quorusd" version) != *debug ]] || echo "dist: these are debug builds, which are only good for tests" >&2
machine=$(uname -m)
revision=$(git -C "$checkout" rev-parse HEAD 2>/dev/null || true)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$checkout" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

mkdir -p "$out" "$target"
temporary=$(realpath "$(mktemp -d "$target/pack.XXXXXX")")
trap 'rm -rf --one-file-system "$temporary"' EXIT
made=$temporary/made
mkdir "$made"

pack quorus "$deploy" stage_quorus "${forms[@]}"
cp "$temporary/quorus/root/share/doc/quorus/DEPENDENCIES.tsv" "$made"
if ((${#tools_forms[@]})); then
    pack quorus-tools "$deploy/quorus-tools" stage_tools "${tools_forms[@]}"
    cp "$temporary/quorus-tools/root/share/doc/quorus-tools/DEPENDENCIES.tsv" "$made/quorus_tools-DEPENDENCIES.tsv"
fi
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
